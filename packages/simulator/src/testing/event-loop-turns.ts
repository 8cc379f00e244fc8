import { turnsBy } from '../environment/virtual-clock.js'

export const eventLoopTurns = turnsBy(setImmediate)
