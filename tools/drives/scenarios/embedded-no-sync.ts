import type { DriveFaultTrial } from '../trial.ts'
import embedded from './embedded.ts'

/** The same life and cuts as in embedded.ts, for a database with `sync: false`. */
export default (trial: DriveFaultTrial) => embedded(trial, { sync: false })
