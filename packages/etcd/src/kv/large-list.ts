import { assert, CordilleraError, type Version } from '@cordillera/base'
import type { Call, CountBytes } from '../call.js'
import { type KeyValue, type RangeRequest, RangeResponse } from '../messages.js'
import { sizeOf } from '../wire/protobuf.js'
import { bytesOf } from './call-memory.js'
import { checkRange } from './check-request.js'
import { type OnPage, type RangeSource, readRange } from './read-range.js'

/** Reserved before the first read, which could not be charged yet. It fits most pages. */
const RESERVED_BYTES = 2 << 20

/** `restBytes` is the size of all later pages in protobuf. */
type SendPage = (kvs: KeyValue[], restBytes: number) => Promise<void>
/** A large list has no `kvs`. The caller must call `sendPages` once instead. */
export type ListResponse = RangeResponse & { sendPages?(sendPage: SendPage): Promise<void> }
/** `close` releases the snapshot of the source. `revision` is for the header. */
export type SnapshotRangeSource = RangeSource & { readonly revision: Version; close(): void }

/**
 * Reads a list only for its size. The call keeps the memory for the largest page until it ends. A
 * gRPC message begins with its length, so a large list is read twice. Answering with fewer keys and
 * `more` would make clients that set no limit miss keys.
 */
export async function measureList(request: RangeRequest, source: SnapshotRangeSource, call: Call, count: CountBytes) {
  const read = (from: RangeSource, onPage: OnPage) => readRange(request, from, () => {}, source.revision, onPage)
  let restBytes = 0
  let reserved = RESERVED_BYTES
  count(reserved)
  const response = await read(source, async (kvs) => {
    const more = Math.max(0, bytesOf(kvs) - reserved)
    count(more)
    reserved += more
    restBytes += sizeOf(RangeResponse, { kvs })
    if (restBytes < 2 ** 31) return
    throw new CordilleraError('BATCH_TOO_LARGE', { detail: 'an answer must be below 2 GiB, as in etcd; set a limit' })
  })
  async function sendPages(sendPage: SendPage): Promise<void> {
    await read({ ...source, count: async () => 0 }, (kvs) => {
      // A slow client may have lost its grant meanwhile.
      checkRange(request, call)
      restBytes -= sizeOf(RangeResponse, { kvs })
      return sendPage(kvs, restBytes)
    }).finally(source.close)
    assert(restBytes === 0, 'both reads of a list find the same entries')
  }
  return { ...response, sendPages }
}
