import { type DatabaseHost, levelOf } from '../level/database-host.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import { checkWholeNumber } from '../options/read-options.js'
import { AttachedWatch } from './attached-watch.js'
import { Mirror } from './mirror.js'
import { DatabaseWatch } from './watch.js'
import { type MirrorOptions, WatchCodec, type WatchOptions } from './watch-options.js'

/** Implements `Cordillera.watch`. */
export function openWatch<K, V>(host: DatabaseHost, options?: WatchOptions<K, V> | null): DatabaseWatch<K, V> {
  options = checkOnlyOptions('watch()', OPTIONS.watch, options)
  return new DatabaseWatch(...attachWatch<K, V>(host, options ?? {}))
}

/** Implements `Cordillera.mirror`. It throws at once for invalid options. */
export function openMirror<K, V>(host: DatabaseHost, options?: MirrorOptions<K, V> | null): Promise<Mirror<K, V>> {
  options = checkOnlyOptions('mirror()', OPTIONS.mirror, options)
  const bytesMax = checkWholeNumber('maxBytes', options?.maxBytes, 1)
  return Mirror.load(...attachWatch<K, V>(host, { ...options, initial: true }), bytesMax)
}

function attachWatch<K, V>(
  { db, span, calls }: DatabaseHost,
  options: WatchOptions<K, V>,
): [AttachedWatch, WatchCodec<K, V>] {
  const codec = new WatchCodec(levelOf(db, options.sublevel), span.start, options)
  return [new AttachedWatch(db, () => calls.openWatch(codec.plan), options.signal), codec]
}
