import type { Cancellation } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import type { CallSequencer } from '../calls/call-sequencer.js'
import { type Level, RESOLVE, traced } from '../level/guarded-level.js'
import { notOpen } from '../level/not-open.js'
import { type CountOptions, encodeBounds } from '../level/span-options.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import { spanOf } from '../options/key-span.js'
import { holdingSnapshot } from '../store/database-snapshot.js'
import { afterOpening, untilAborted } from '../waiting.js'

/** Implements `Cordillera.count`. It throws at once for invalid options. */
export function countKeys<K>(
  db: Level,
  keyspace: KeySpan,
  calls: CallSequencer,
  given: CountOptions<K> | null | undefined,
): Promise<number> {
  const options = checkOnlyOptions('count()', OPTIONS.count, given) ?? {}
  const { sublevel, snapshot, signal } = options
  const level = sublevel === undefined ? db : db[RESOLVE](sublevel)
  const span = spanOf(keyspace, encodeBounds(level, options))
  const count = async (cancellation: Cancellation | undefined): Promise<number> => {
    if (level.status !== 'open') throw notOpen(level)
    return calls.track(holdingSnapshot({ snapshot }, () => calls.count(span, { snapshot }, cancellation)))
  }
  const start = () => untilAborted(signal, (cancellation) => afterOpening(level, () => count(cancellation)))
  return traced(db, 'count', undefined, start)
}
