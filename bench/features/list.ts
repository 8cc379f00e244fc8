import { ADAPTERS } from './adapters.ts'
import { COORDINATION } from './coordination.ts'
import { READS } from './reads.ts'
import { WRITES } from './writes.ts'

/** They run in this order, so that the compactions of bulk writes do not disturb the others. */
export const FEATURES = { ...READS, ...ADAPTERS, ...COORDINATION, ...WRITES }

export type FeatureName = keyof typeof FEATURES
