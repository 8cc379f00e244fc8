import type { RangeRequest } from '@cordillera/rpc'

/** Sees the requests that a replica takes, before they have any effect: for samples of its load. It must not throw. */
export interface RequestSampler {
  onRequest(request: RangeRequest): void
}
