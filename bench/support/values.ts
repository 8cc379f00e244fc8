import { createHash } from 'node:crypto'
import { SeededRandom } from '@cordillera/base'
import { VALUE_BYTES } from './keys.ts'

/** A prime, and far more values than fit into a block, so compression never sees one twice. */
const POOL_SIZE = 8_191

/** Each function makes the value with this number, which is the same in every process. */
export const VALUE_KINDS = {
  json: (i: number) => Buffer.from(JSON.stringify(ticket(new SeededRandom(i)))),
  random: (i: number) => createHash('shake256', { outputLength: VALUE_BYTES }).update(`${i}`).digest(),
}

export type ValueKind = keyof typeof VALUE_KINDS

/** Makes all values up front, so that a measurement does not include their cost. */
export function valuePool(kind: ValueKind) {
  const values = Array.from({ length: POOL_SIZE }, (_, i) => VALUE_KINDS[kind](i))
  const meanBytes = values.reduce((sum, value) => sum + value.length, 0) / POOL_SIZE
  return { values, meanBytes, valueAt: (i: number) => values[i % POOL_SIZE]! }
}

const WORDS = `the to and a I it is not we my for in you on have that this with please can after
  order account invoice when but was error again thanks password delivery payment still since login
  refund update page works customer address yesterday support received cannot change number email
  attached subscription report export browser settings message tried charged twice missing package
  tracking warehouse replacement screenshot permission administrator notification upgrade cancel
  timeout certificate dashboard integration mobile version restart duplicate urgent`.split(/\s+/)
const NAMES = 'ada alan barbara dennis edsger frances grace john ken leslie margaret niklaus radia tony'.split(' ')

/**
 * A support ticket of about 1 kB. Like real documents, it mixes repeated member names and prose
 * with ids and times, which hardly compress.
 */
function ticket(random: SeededRandom) {
  const oneOf = (items: string[]) => items[random.below(items.length)]
  // Early words are more common.
  const word = () => WORDS[random.below(1 + random.below(WORDS.length))]
  const prose = (min: number, max: number) => Array.from({ length: min + random.below(max - min + 1) }, word).join(' ')
  const hex = () => random.u32().toString(16).padStart(8, '0')
  const person = () => ({ id: random.below(1e6), email: `${oneOf(NAMES)}.${oneOf(NAMES)}@example.com` })
  let ms = Date.UTC(2024, 0) + 1_000 * random.below(3e7)
  const later = () => {
    ms += random.below(864e5)
    return new Date(ms).toISOString()
  }
  return {
    id: hex() + hex() + hex(),
    createdAt: later(),
    status: oneOf(['open', 'pending', 'solved', 'closed']),
    priority: oneOf(['low', 'normal', 'normal', 'high']),
    channel: oneOf(['email', 'web', 'chat']),
    subject: prose(3, 8),
    requester: person(),
    tags: [word(), word()],
    comments: Array.from({ length: 1 + random.below(5) }, () => ({
      author: person(),
      createdAt: later(),
      isPublic: random.below(5) > 0,
      body: prose(8, 40),
    })),
  }
}
