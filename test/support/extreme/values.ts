import { SeededRandom } from '@cordillera/base'
import { KEY_BYTES_MAX, PREFIXED_KEY_BYTES_MAX } from '@cordillera/ranges'

/** One route, call, step or method. */
export interface Target {
  readonly name: string
  /** How often it is chosen, relative to the others. */
  readonly weight: number
  send(values: ExtremeValueGenerator): Promise<Sent>
}

export interface Sent {
  readonly request: unknown
  /** `ok`, an error code or the reason of a refusal. `unsent` if the request never left. */
  readonly outcome: string
}

/** How long a sender waits for an answer. Giving up is no failure, but may cost a new connection. */
export const ANSWER_TIMEOUT_MS = 8_000

/** A watch never ends, so its sender gives up sooner. */
export function answerTimeoutMs(name: string): number {
  return /watch/i.test(name) ? 1_000 : ANSWER_TIMEOUT_MS
}

/** The sender may write the keys below `a/`, and only read another user's below `b/`. */
export const OWN_KEYS = ['a/1', 'a/2', 'a/3', 'a/6', 'a/7', 'a/8']
export const OTHERS_KEYS = ['b/1', 'b/2']
export const STORED_PREFIX = 'default\0'

const SAFE_MAX = Number.MAX_SAFE_INTEGER
const INTEGERS = [0, 1, 255, 65_536, 2 ** 31 - 1, 2 ** 31, 2 ** 32, 2 ** 48, 2 ** 52, SAFE_MAX - 1]
const STORED_MAX = PREFIXED_KEY_BYTES_MAX - STORED_PREFIX.length
const LENGTHS = [128, 256, KEY_BYTES_MAX, KEY_BYTES_MAX + 1, STORED_MAX, STORED_MAX + 1, 5_000, 5_000, 70_000]
const ENDINGS = ['', '\0', '\xff\xff', '\u0100', '\ud800', '😀', '\r\n\x1b[2J', '%', '../..', '"\\']
const WORDS = ['', '\0', '\0\0', '\x01', '\xff', '*', '-1', '1e999', '{}', 'null', '__proto__', 'constructor']

/**
 * Chooses the values of one request. Most values are ordinary, because a request with only extreme
 * ones would seldom get past the first check.
 */
export class ExtremeValueGenerator {
  readonly #random: SeededRandom
  #extremeFraction: number

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
    this.#extremeFraction = this.pick([0.03, 0.15, 0.3, 0.6])
  }

  chance(fraction = 0.5): boolean {
    return this.#random.u32() < fraction * 2 ** 32
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)]!
  }

  isExtreme(): boolean {
    return this.chance(this.#extremeFraction)
  }

  /** Returns `ordinary`, or an extreme integer that a varint can hold. */
  count(ordinary = this.pick([1, 2, 3]), max = SAFE_MAX): number {
    return this.isExtreme() ? Math.min(max, this.chance(0.3) ? max : this.pick(INTEGERS)) : ordinary
  }

  timestamp(): number {
    const offsetMs = this.isExtreme() ? this.pick([-3_600_000, 10_000, 3_600_000]) : this.pick([-1_000, -50, 0])
    return this.count((Date.now() + offsetMs) * 1_000)
  }

  /** Returns `ordinary`, or a number at or beyond the bounds. */
  number(ordinary: number, min = -SAFE_MAX, max = SAFE_MAX): number {
    if (!this.isExtreme()) return Math.min(max, Math.max(min, ordinary))
    return this.pick([min, max, max, max + 1, this.pick(INTEGERS), this.pick([min - 1, -1, 0.5, 2 ** 63, 1e308])])
  }

  /** An extreme text usually begins with `ordinary`, so that the same grant covers it. */
  text(ordinary: string, lengthMax?: number): string {
    if (!this.isExtreme()) return ordinary
    if (this.chance()) return this.chance() ? this.pick(WORDS) : ordinary + this.pick(ENDINGS)
    return ordinary.padEnd(Math.min(lengthMax ?? SAFE_MAX, this.pick(LENGTHS)), this.pick(['m', 'm', '\0', '\xff']))
  }

  key(): string {
    return this.text(this.pick(this.chance(0.9) ? OWN_KEYS : OTHERS_KEYS))
  }

  value(): Buffer {
    if (!this.isExtreme()) return Buffer.from('1')
    if (this.chance(0.003)) return Buffer.alloc(2 ** 20 + 1)
    return Buffer.from(this.text(String(this.number(2 ** 52 - 1))))
  }

  /** The items of a long list are ordinary, since one invalid item would get it refused. */
  list<T>(item: (index: number) => T, lengthMax = 256): T[] {
    const extremes = this.chance(0.2) ? [lengthMax, lengthMax + 1] : [0, 5]
    const length = this.pick(this.isExtreme() ? extremes : [1, 1, 2])
    const fraction = this.#extremeFraction
    if (length > 5) this.#extremeFraction = 0
    const items = Array.from({ length }, (_, index) => item(index))
    this.#extremeFraction = fraction
    return items
  }
}
