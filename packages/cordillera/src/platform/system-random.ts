import { randomBytes } from 'node:crypto'
import { SeededRandom } from '@cordillera/base'

export const systemRandom = (): SeededRandom => new SeededRandom(randomBytes(6).readUIntLE(0, 6))
