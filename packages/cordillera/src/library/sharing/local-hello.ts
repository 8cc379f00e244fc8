import { Buffer } from 'node:buffer'
import { tryParseJson } from '@cordillera/router'
import type { NodeIdentity } from '@cordillera/rpc'

/** For a one-shot connection, which carries one request after its hello, and one answer. */
export const NO_IDENTITY: NodeIdentity = { clusterId: '', nodeId: 0, incarnation: 0 }

export interface Hello extends NodeIdentity {
  /** Set by an owner that was opened with `sync: false`. */
  readonly skipsSyncs?: boolean
}

/** The first frame in each direction. It is JSON, so that later releases can add to it. */
export function encodeHello(hello: Hello): Buffer {
  return Buffer.from(JSON.stringify(hello))
}

export function tryDecodeHello(frame: Buffer): Hello | undefined {
  const hello = tryParseJson(frame) as Hello | undefined
  return [hello?.nodeId, hello?.incarnation].every(Number.isSafeInteger) ? hello : undefined
}
