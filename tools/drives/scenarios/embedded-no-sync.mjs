import embedded from './embedded.mjs'

/** The same life and cuts as in embedded.mjs, for a database with `sync: false`. */
export default (trial) => embedded(trial, { sync: false })
