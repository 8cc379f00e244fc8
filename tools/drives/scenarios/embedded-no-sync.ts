import type { DriveFaultTrial } from '../trial.js'
import embedded from './embedded.js'

/** The same life and cuts as in embedded.ts, for a database with `sync: false`. */
export default (trial: DriveFaultTrial) => embedded(trial, { sync: false })
