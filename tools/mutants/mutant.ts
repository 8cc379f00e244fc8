/** A deliberate bug that a test must catch. See `bug-bank.ts`. */
export interface Mutant {
  name: string
  /** The failure that it causes, as numbered in test/CATALOGUE.md, or a broken rule. */
  row: string
  file: string
  /** Text that occurs exactly once in `file`. */
  find: string
  /** The replacement for that text. */
  put: string
  /** The path prefix of the tests that must catch it. */
  test: string
  /** Runs only the tests whose names contain this text. */
  title?: string
  /**
   * A simulator profile whose random runs must find it too. Give one only if a few seeds usually
   * suffice, so that no change of timing can hide the bug in 500.
   */
  profile?: string
}
