import { isLoopback } from '@cordillera/rpc'
import type { Locality } from './locality.js'

interface Located {
  readonly peerAddress: string
  readonly locality: Locality
}

/** Compares the `host` tiers if both nodes have one, and their addresses otherwise. */
export function isSameMachine(a: Located, b: Located): boolean {
  const [hostA, hostB] = [hostTier(a), hostTier(b)]
  return hostA !== undefined && hostB !== undefined ? hostA === hostB : addressHost(a) === addressHost(b)
}

function hostTier({ locality }: Located): string | undefined {
  return locality.find(({ key }) => key === 'host')?.value
}

function addressHost({ peerAddress }: Located): string {
  const host = peerAddress.replace(/^\[|\]?:\d+$/g, '').toLowerCase()
  return isLoopback(host) ? 'localhost' : host
}
