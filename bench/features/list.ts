import { ADAPTERS } from './adapters.js'
import { COORDINATION } from './coordination.js'
import { READS } from './reads.js'
import { WRITES } from './writes.js'

/** They run in this order, so that the compactions of bulk writes do not disturb the others. */
export const FEATURES = { ...READS, ...ADAPTERS, ...COORDINATION, ...WRITES }

export type FeatureName = keyof typeof FEATURES
