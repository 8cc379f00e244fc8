import type { CpuUser } from '../support/compare.js'
import type { Store } from './workloads.js'

export interface SystemFlags {
  records: number
  ranges: number
  pool: number
}

interface System {
  /** Returns its name and version, or undefined if it is not installed. */
  version(): string | undefined
  start(
    directory: string,
    flags: SystemFlags,
  ): Promise<{ nodes: CpuUser[]; addresses: string[]; close(): Promise<unknown> }>
  /** Runs in the client's process. */
  connect(addresses: string[], flags: SystemFlags): Promise<Store>
}

export type SystemName = 'cordillera' | 'postgres'

/** A client's process loads only the library of its own system. */
export const SYSTEMS: Record<SystemName, () => Promise<System>> = {
  cordillera: () => import('./cordillera.js'),
  postgres: () => import('./postgres.js'),
}
