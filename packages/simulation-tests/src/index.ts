export { checkLinearizable } from './checkers/linearizability.js'
export type { Operation } from './checkers/operation.js'
