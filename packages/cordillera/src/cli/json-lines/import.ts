import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { CordilleraError } from '@cordillera/base'
import { invalidConfig, messageOf } from '@cordillera/runtime'
import type { CommandContext, CommandIo } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { ATTEMPT_MS, RetryingClient } from '../http/retrying-client.js'
import { progressBar } from '../output/progress-lines.js'
import { entriesText } from '../output/table.js'
import { ImportBatchQueue } from './import-batch-queue.js'
import { parseLine, splitLines } from './parse-line.js'
import { terminalProgress } from './progress.js'

export async function kvImport(context: CommandContext): Promise<void> {
  const { io, print, args, flags } = context
  const { keyspace, hashed, keyField } = flags
  const input = await inputOf(args[0], io)
  const bar = progressBar(context)
  const client = new RetryingClient(context.client, bar.note)
  await client.open()
  const showProgress = terminalProgress(io, bar, input.bytes)
  const target = `/v1/batch${queryOf({ keyspace, hashed, timeoutMs: `${ATTEMPT_MS}` })}`
  let entries = 0
  let bytesRead = 0
  const queue = new ImportBatchQueue(async (puts) => {
    const body = Buffer.from(`{"ops":[${puts.map(({ json }) => json).join()}]}`)
    // Without this key, an attempt that timed out could still overwrite a later line.
    const headers = { 'content-type': 'application/json', 'idempotency-key': randomUUID() }
    await client.json(target, { method: 'POST', body, headers })
    entries += puts.length
    showProgress(entries, bytesRead)
  })

  let line = 1
  async function readAll(): Promise<void> {
    for await (const lines of splitLines(input.open())) {
      for (const bytes of lines) {
        if (queue.failure !== undefined) return
        const put = parseLine(bytes, keyField?.toString())
        if (put !== undefined) {
          if (!queue.hasRoomFor(put)) await queue.flush()
          queue.add({ line, ...put })
        }
        bytesRead += bytes.length + 1
        line++
      }
    }
  }
  const badInput: unknown = await readAll().catch((error) => error)
  await queue.finish()
  bar.clear()

  if (queue.failure !== undefined) {
    const { cause, firstLine, lastLine } = queue.failure
    const certain = firstLine === 1 ? '' : `all lines before line ${firstLine} are written, and `
    const place = firstLine === lastLine ? `line ${firstLine}` : `lines ${firstLine} to ${lastLine}`
    throw importError(cause, place, `${certain}some lines up to line ${line - 1} may be written`)
  }
  if (badInput !== undefined) {
    const written = entries === 0 ? 'nothing is written' : `exactly the lines before line ${line} are written`
    throw importError(badInput, `line ${line}`, written)
  }
  print({ entries }, `Imported ${entriesText(entries)}.\n`)
}

interface Input {
  /** Unknown for a pipe. */
  readonly bytes: number | undefined
  open(): AsyncIterable<Uint8Array>
}

async function inputOf(path: string | undefined, io: CommandIo): Promise<Input> {
  if (path === undefined && io.isTerminal) throw invalidConfig('name a file, or pipe JSON Lines into the command')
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
