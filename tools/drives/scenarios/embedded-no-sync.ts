import embedded from './embedded.js'

/** The same life and cuts as in embedded.ts, for a database with `sync: false`. */
export default (trial) => embedded(trial, { sync: false })
