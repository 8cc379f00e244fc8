import type { NodeId } from '@cordillera/base'
import { isLoopback } from '@cordillera/rpc'
import type { Locality } from './locality.js'

/** The nodes of one `start --processes` are siblings. All but the first have `machine`. */
export interface OnMachine {
  readonly nodeId: NodeId
  /** The id of the machine's first node. */
  readonly machine?: NodeId | undefined
}

/** A node without siblings is its own machine, even if it shares a host with other nodes. */
export function machineOf({ nodeId, machine }: OnMachine): NodeId {
  return machine ?? nodeId
}

export function countMachines(nodes: readonly OnMachine[]): number {
  return new Set(nodes.map(machineOf)).size
}

/** A command for the first node of a machine applies to its siblings too. */
export function isNamedBy(node: OnMachine, nodeId: NodeId): boolean {
  return node.nodeId === nodeId || node.machine === nodeId
}

interface Located {
  readonly peerAddress: string
  readonly locality: Locality
}

/** Compares the `host` tiers if both nodes have one, and their addresses otherwise. */
export function isSameHost(a: Located, b: Located): boolean {
  const [hostA, hostB] = [hostTier(a), hostTier(b)]
  return hostA !== undefined && hostB !== undefined ? hostA === hostB : addressHost(a) === addressHost(b)
}

export function hostTier({ locality }: Pick<Located, 'locality'>): string | undefined {
  return locality.find(({ key }) => key === 'host')?.value
}

function addressHost({ peerAddress }: Located): string {
  const host = peerAddress.replace(/^\[|\]?:\d+$/g, '').toLowerCase()
  return isLoopback(host) ? 'localhost' : host
}
