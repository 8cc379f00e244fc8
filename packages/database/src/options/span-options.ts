import type { StartEndOptions } from 'classic-level'

export interface SpanOptions<K> extends StartEndOptions<K> {
  /** Stop waiting once this is aborted, with `LEVEL_ABORTED`. The nodes may finish the work. */
  readonly signal?: AbortSignal | undefined
}

export interface PrefixOptions<K> extends SpanOptions<K> {
  /** The keys that start with this, compared after encoding. */
  readonly prefix: K
}

export type SpanArguments<K> = [start: K, end: K, options?: SpanOptions<K> | undefined] | [options: PrefixOptions<K>]
