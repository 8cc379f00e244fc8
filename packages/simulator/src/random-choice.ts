import type { Random } from '@cordillera/base'

export function oneOf<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)]!
}

/** Draws `count` distinct items in random order. By default it shuffles all of them. */
export function sample<T>(random: Random, items: readonly T[], count = items.length): T[] {
  const left = [...items]
  return Array.from({ length: count }, () => left.splice(random.below(left.length), 1)[0]!)
}
