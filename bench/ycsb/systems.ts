import type { Build } from '../support/checkouts.ts'
import type { CpuUser } from '../support/compare.ts'
import type { Store, WorkloadName } from './workloads.ts'

export interface SystemFlags {
  only: WorkloadName[]
  records: number
  ranges: number
  pool: number
  build: Build
}

interface System {
  /** Only systems with the same number are compared, because they are equally durable. */
  replicas: number
  /** True if it runs the `build` of its flags, so that other checkouts can run beside it. */
  usesBuild?: boolean
  /** Returns its name and version, or undefined if it is not installed. */
  version(): string | undefined
  start(
    directory: string,
    flags: SystemFlags,
  ): Promise<{ nodes: CpuUser[]; addresses: string[]; close(): Promise<unknown> }>
  /** Runs in the client's process. */
  connect(addresses: string[], flags: SystemFlags): Promise<Store>
}

export type SystemName = 'cordillera' | 'postgres' | 'embedded' | 'postgres-alone'

/** A client's process loads only the library of its own system. */
export const SYSTEMS: Record<SystemName, () => Promise<System>> = {
  cordillera: () => import('./cordillera.ts'),
  postgres: () => import('./postgres.ts'),
  embedded: () => import('./cordillera-embedded.ts'),
  'postgres-alone': () => import('./postgres-alone.ts'),
}
