import type { NodeId } from '@cordillera/base'
import { type Address, formatAddress } from '@cordillera/rpc'
import { MEMORY_MIB_MIN, serverCacheSizes } from '../config/cache-sizes.js'
import { PROCESSES_MAX } from '../config/setting-values.js'
import type { StartConfig } from '../config/start-config.js'
import { storePath } from '../directory/directory-contents.js'
import { invalidConfig } from '../errors.js'

export interface MachinePlan {
  /** The configuration of the first process. */
  readonly first: StartConfig
  readonly count: number
  /** Stores from an earlier start with more processes. They run until they are empty. */
  readonly surplus: readonly number[]
  readonly cores: number
}

export interface MachineSettings {
  readonly processes: number | 'auto'
  /** For all processes together. */
  readonly memoryMiB: number | undefined
}

export interface Hardware {
  readonly cores: number
  readonly memoryBytes: number
  /** The limit of each process's heap. */
  readonly heapBytes: number
}

/** `auto` leaves each process at least this much of the machine's memory. */
const PROCESS_BYTES_MIN = 512 << 20
const PORT_MAX = 65_535

/** Shares out memory and ports. `stored` lists the later processes that already have a store. */
export function planMachine(
  config: StartConfig,
  settings: MachineSettings,
  hardware: Hardware,
  stored: readonly number[],
): MachinePlan {
  const { processes, memoryMiB: totalMiB } = settings
  const { cores, memoryBytes, heapBytes } = hardware
  const affordable = Math.floor((totalMiB ?? Number.POSITIVE_INFINITY) / MEMORY_MIB_MIN)
  const fitting = Math.min(cores, Math.floor(memoryBytes / PROCESS_BYTES_MIN), affordable, PROCESSES_MAX)
  const count = processes === 'auto' ? Math.max(1, fitting) : processes
  if (count > affordable) {
    throw invalidConfig(`${count} processes share --memory-mib, so it must be at least ${count * MEMORY_MIB_MIN}`)
  }
  const surplus = stored.filter((index) => index >= count)
  const lastIndex = Math.max(count - 1, ...surplus)
  if (lastIndex > 0) checkPorts(config, lastIndex)
  const share = { bytes: memoryBytes / count, heapBytes }
  const sizes = totalMiB === undefined ? serverCacheSizes(share) : { memoryMiB: Math.floor(totalMiB / count) }
  return { first: { ...config, ...sizes }, count, surplus, cores }
}

/** A later process joins only through the first one, so it cannot end up in another cluster. */
export function siblingConfig({ first, surplus, cores }: MachinePlan, index: number, machine: NodeId): StartConfig {
  return {
    ...first,
    dataPath: storePath(first.dataPath, index),
    peer: shifted(first.peer, index),
    advertise: shifted(first.advertise, index),
    bootstrap: { kind: 'join', addresses: [formatAddress(first.advertise)] },
    ...(surplus.includes(index) && { memoryMiB: MEMORY_MIB_MIN, rowCacheMiB: undefined }),
    sibling: { machine, cores },
  }
}

function checkPorts({ http, etcd, peer, advertise, bootstrap }: StartConfig, lastIndex: number): void {
  const needs = ({ port }: Address): string => `the processes need the peer ports ${port} to ${port + lastIndex}`
  for (const [flag, address] of [
    ['--peer', peer],
    ['--advertise', advertise],
  ] as const) {
    if (address.port === 0 || address.port + lastIndex > PORT_MAX)
      throw invalidConfig(`${needs(address)}; choose another ${flag}`)
  }
  for (const [flag, address] of Object.entries({ http, etcd })) {
    if (address !== undefined && address.port > peer.port && address.port <= peer.port + lastIndex)
      throw invalidConfig(`${needs(peer)}; choose another --${flag}`)
  }
  const siblings = Array.from({ length: lastIndex }, (_, i) => formatAddress(shifted(advertise, i + 1)))
  const listed =
    bootstrap.kind === 'none' ? undefined : bootstrap.addresses.find((address) => siblings.includes(address))
  if (listed !== undefined) {
    throw invalidConfig(`${needs(advertise)}, but --join names ${listed}; list only the first port of each machine`)
  }
}

function shifted({ host, port }: Address, by: number): Address {
  return { host, port: port + by }
}
