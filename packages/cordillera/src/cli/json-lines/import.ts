import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { CordilleraError, errorKinds } from '@cordillera/base'
import { invalidConfig, messageOf } from '@cordillera/runtime'
import type { CommandContext, CommandIo } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { ATTEMPT_MS, RetryingClient } from '../http/retrying-client.js'
import { progressBar } from '../output/progress-lines.js'
import { endsWithin } from './ends-within.js'
import { ImportBatchQueue } from './import-batch-queue.js'
import { parseRecord, recordSizeMax } from './parse-record.js'
import { terminalProgress } from './progress.js'
import { RecordReader } from './record-reader.js'
import type { Place } from './record-splitter.js'
import { RepeatCounter } from './repeat-counter.js'

/** How long a batch that is not full waits for more input. */
const LINGER_MS = 500

export async function kvImport(context: CommandContext): Promise<void> {
  const { io, print, args, flags } = context
  const { keyspace, hashed } = flags
  const keyField = flags.keyField?.toString()
  const input = await inputOf(args[0], io)
  const bar = progressBar(context)
  const client = new RetryingClient(context.client, bar.note)
  await client.open()
  const showProgress = terminalProgress(io, bar, input.bytes)
  const target = `/v1/batch${queryOf({ keyspace, hashed, timeoutMs: `${ATTEMPT_MS}` })}`
  let entries = 0
  let bytesRead = 0
  /** No record after this one can have been written. */
  let lastPossible = 0
  const queue = new ImportBatchQueue(async (puts) => {
    const body = Buffer.from(`{"ops":[${puts.map(({ json }) => json).join()}]}`)
    // Without this key, an attempt that timed out could still overwrite a later record.
    const headers = { 'content-type': 'application/json', 'idempotency-key': randomUUID() }
    const markPossible = () => {
      lastPossible = Math.max(lastPossible, puts.at(-1)!.number)
    }
    await client.json(target, { method: 'POST', body, headers }, (error) => {
      if (!isRefusal(error)) markPossible()
    })
    markPossible()
    entries += puts.length
    showProgress(entries, bytesRead)
  })

  const repeats = new RepeatCounter()
  async function* countedInput(): AsyncGenerator<Uint8Array> {
    for await (const bytes of input.open()) {
      bytesRead += bytes.length
      yield bytes
    }
  }
  const reader = new RecordReader(recordSizeMax(keyField))
  const chunks = reader.read(countedInput())
  /** The record that is being parsed. Any other fault is at the place of the splitter. */
  let current: Place | undefined
  async function readAll(): Promise<void> {
    let batchDueMs: number | undefined
    for (;;) {
      const next = chunks.next()
      if (batchDueMs !== undefined && !(await endsWithin(next, Math.max(0, batchDueMs - performance.now())))) {
        await queue.finish()
        if (queue.failure !== undefined) return
        batchDueMs = undefined
      }
      const chunk = await next
      if (chunk.done) return
      for (const record of chunk.value) {
        if (queue.failure !== undefined) return
        current = record
        const put = parseRecord(record.text, keyField)
        current = undefined
        if (!queue.hasRoomFor(put)) {
          await queue.flush()
          batchDueMs = undefined
        }
        queue.add({ number: record.number, ...put })
        repeats.add(put.key, record.number)
        batchDueMs ??= performance.now() + LINGER_MS
      }
    }
  }
  const badInput: unknown = await readAll().catch((error) => error)
  // A read may still be waiting for a silent pipe, which would keep the process alive.
  ;(io.stdin as Partial<Readable>).destroy?.()
  void chunks.return(undefined).catch(() => {})
  await queue.finish()
  bar.clear()

  const { unit } = reader.splitter
  const writtenBefore = (end: number) =>
    entries === 0 ? 'nothing is written' : `exactly the ${unit}s before ${unit} ${end} are written`
  if (queue.failure !== undefined) {
    const { cause, first, last } = queue.failure
    const place = first === last ? `${unit} ${first}` : `${unit}s ${first} to ${last}`
    if (lastPossible < first) throw importError(cause, place, writtenBefore(first))
    const certain = first === 1 ? '' : `all ${unit}s before ${unit} ${first} are written, and `
    throw importError(cause, place, `${certain}some ${unit}s up to ${unit} ${lastPossible} may be written`)
  }
  if (badInput !== undefined) {
    const { number, line } = current ?? reader.splitter
    const place = unit === 'line' ? `line ${line}` : `object ${number} (line ${line})`
    throw importError(badInput, place, writtenBefore(number))
  }
  // An empty pipe usually means that the command before this one has failed. An empty array does not.
  if (entries === 0 && unit === 'line' && input.bytes === undefined)
    throw invalidConfig('the input is empty; if it may be, save it to a file and name that file')
  const counted = (count: number) => `${count} ${unit}${count === 1 ? '' : 's'}`
  print({ entries, repeats: repeats.count }, `Imported ${counted(entries)}.\n`)
  if (repeats.count > 0)
    bar.note(
      `At least ${counted(repeats.count)} replaced an earlier ${unit} with the same key, for example ${unit} ${repeats.first}.`,
    )
}

/** True if the attempt has certainly written nothing. */
function isRefusal(error: unknown): boolean {
  if (!(error instanceof CordilleraError)) return false
  return error.code === 'UNAVAILABLE' || error.code === 'DISK_FULL' || errorKinds[error.code].status < 500
}

interface Input {
  /** Unknown for a pipe. */
  readonly bytes: number | undefined
  open(): AsyncIterable<Uint8Array>
}

async function inputOf(path: string | undefined, io: CommandIo): Promise<Input> {
  if (path === undefined && io.isTerminal) throw invalidConfig('name a file, or pipe JSON into the command')
  if (path === undefined || path === '-') return { bytes: undefined, open: () => io.stdin }
  const file = await stat(path).catch((cause) => {
    throw invalidConfig(`cannot read ${path}: ${messageOf(cause)}`, cause)
  })
  if (file.isDirectory())
    throw invalidConfig(`${path} is a directory; for a classic-level database, run: cordillera import ${path}`)
  return { bytes: file.isFile() ? file.size : undefined, open: () => chunksOf(path) }
}

async function* chunksOf(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(path, { highWaterMark: 1 << 18 })
  } catch (cause) {
    throw invalidConfig(`cannot read ${path}: ${messageOf(cause)}`, cause)
  }
}

function importError(cause: unknown, place: string, written: string): CordilleraError {
  return new CordilleraError(cause instanceof CordilleraError ? cause.code : 'INTERNAL', {
    detail: `${place}: ${messageOf(cause)}`,
    details: { remedy: `${written}; it is safe to run the import again` },
    cause,
  })
}
