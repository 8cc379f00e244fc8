import { KEY_KINDS } from './keys.ts'

/** The small JSON documents of `features` and `peers`, whose keys sort by their number. */
export interface Document {
  n: number
  text: string
}

export const TEXT_LENGTH = 100
const TEXT = 'x'.repeat(TEXT_LENGTH)

export const keyOf = KEY_KINDS.user

export function documentOf(n = 0, text = TEXT): Document {
  return { n, text }
}

export function times<Item>(length: number, make: (i: number) => Item): Item[] {
  return Array.from({ length }, (_, i) => make(i))
}
