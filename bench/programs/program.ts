import type { SeededRandom } from '@cordillera/base'
import type { ClassicLevel } from 'classic-level'

/** The part of the constructor that the programs use, and that both stores have. */
export type LevelClass = new <Value>(directory: string, options?: object) => ClassicLevel<string, Value>

export interface Setup {
  /** Imports one of the program's packages. The caller declares the part of its types in use. */
  load<Module>(specifier: string): Promise<Module>
  /** Scales a number of calls or records by `--size`. */
  scaled(count: number): number
  random: SeededRandom
}

export interface Run {
  Level: LevelClass
  directory: string
  /** Times a part of the load. Its result must be the same on every store, as JSON. */
  step(name: string, work: () => Promise<unknown>): Promise<void>
}

export interface Program {
  packages: string[]
  /** Imports the packages and makes the input. Only the function that it returns is timed. */
  prepare(setup: Setup): Promise<(run: Run) => Promise<void>>
}

/** Awaits one call after the other, as a loop in an application does. */
export async function inTurn<Item, Result>(items: Iterable<Item>, call: (item: Item) => Promise<Result>) {
  const results: Result[] = []
  for (const item of items) results.push(await call(item))
  return results
}

export function chunksOf<Item>(items: Item[], size: number): Item[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, i) => items.slice(i * size, (i + 1) * size))
}

/** A number below `count`. Low numbers are far more common, like the words of a language. */
export function skewedBelow(random: SeededRandom, count: number): number {
  return random.below(1 + random.below(1 + random.below(count)))
}
