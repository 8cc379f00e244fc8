import { turnsBy } from '../environment/virtual-clock.js'

export const turnsOfNode = turnsBy(setImmediate)
