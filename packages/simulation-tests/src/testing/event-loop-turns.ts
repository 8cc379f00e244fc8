import { turnsBy } from '@cordillera/simulator'

export const eventLoopTurns = turnsBy(setImmediate)
