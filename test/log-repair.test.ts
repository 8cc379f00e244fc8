import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { open, repair } from 'cordillera'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Call } from './support/crashing-writer.ts'
import { scratchDirectory } from './support/scratch.ts'
import { sized } from './support/sized.ts'

const WRITER = fileURLToPath(new URL('support/crashing-writer.ts', import.meta.url))

interface State {
  readonly entries: string
  /** The state database has all writes so far, so damage to the log must not cost any of them. */
  readonly isFlushed: boolean
}

interface Damage {
  readonly kind: 'bit' | 'sector' | 'block' | 'end'
  /** In thousandths of the bytes that the log has written. */
  readonly at: number
}

const keys = fc.constantFrom(...'abcd')
const WRITES = ['put', 'del', 'claim', 'claim', 'count', 'batch', 'clear', 'transaction'] as const

function roundsOf(rare: readonly Call['kind'][]) {
  const kind = fc.constantFrom(...WRITES, ...WRITES, ...rare)
  const round = fc.record({
    calls: fc.array(fc.record({ kind, key: keys, other: keys }), { minLength: 5, maxLength: 30, size: 'max' }),
    damage: fc.record({
      kind: fc.constantFrom('bit', 'bit', 'sector', 'block', 'end'),
      at: fc.noBias(fc.integer({ min: 0, max: 999 })),
    }),
  })
  return fc.tuple(round, round, round)
}

test.each([
  ['one range gives back a state that once existed', ['reopen']],
  ['several ranges gives a database that works', ['reopen', 'split', 'split']],
] as const)('the repair of a damaged log with %s', { timeout: sized(180_000, 3_600_000) }, async (_, rare) => {
  const property = fc.property(roundsOf(rare), async ([first, second, third]) => {
    const location = scratchDirectory()
    const split: Call[] = (['put', 'split', 'put'] as const).map((kind) => ({ kind, key: 'b/', other: '' }))
    let allowed = ['[]']
    for (const [i, { calls, damage }] of [first, second, { ...third, calls: [...split, ...third.calls] }].entries()) {
      const [repaired, ...later] = await runAndCrash(location, i, calls)
      if (!(rare as readonly string[]).includes('split')) expect(allowed).toContain(repaired!.entries)
      allowed = [...allowed.slice(0, allowed.lastIndexOf(repaired!.entries)), repaired!.entries]
      for (const { entries, isFlushed } of later) allowed = isFlushed ? [entries] : [...allowed, entries]
      damageLog(location, damage)
    }
    await repair(location)
    await startAsNode(location)
  })
  // Each run starts processes, so shrinking would outlast the test and hide the failure.
  await fc.assert(property, { numRuns: sized(10, 200), endOnFailure: true })
})

async function runAndCrash(location: string, round: number, calls: readonly Call[]): Promise<State[]> {
  const writer = spawn(process.execPath, [WRITER, location, String(round), JSON.stringify(calls)])
  const [output, errors, [, signal]] = await Promise.all([
    text(writer.stdout),
    text(writer.stderr),
    once(writer, 'exit'),
  ])
  expect({ signal, errors }).toEqual({ signal: 'SIGKILL', errors: '' })
  return output.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)))
}

/** Picks among the bytes that are not zero, because most of a segment is unused. */
function damageLog(location: string, { kind, at }: Damage): void {
  const files = readdirSync(join(location, 'log')).map((name) => join(location, 'log', name))
  const written = files.flatMap((path) => {
    const bytes = readFileSync(path)
    return [...bytes.keys()].filter((offset) => bytes[offset] !== 0).map((offset) => ({ path, bytes, offset }))
  })
  const { path, bytes, offset } = written[Math.floor((written.length * at) / 1_000)]!
  if (kind === 'bit') bytes[offset]! ^= 1
  else if (kind !== 'end') {
    const size = kind === 'sector' ? 512 : 4_096
    const start = offset - (offset % size)
    bytes.fill(0, start, Math.min(start + size, bytes.length))
  }
  writeFileSync(path, kind === 'end' ? bytes.subarray(0, offset) : bytes)
}

async function startAsNode(location: string): Promise<void> {
  const node = open(location, { peer: '127.0.0.1:0', http: '127.0.0.1:0' })
  try {
    const keys = await node.keys().all()
    await node.presplit(['c/'])
    await node.batch(['0', 'z'].map((key) => ({ type: 'put', key, value: '' })))
    expect(await node.keys().all()).toEqual(['0', ...keys, 'z'])
  } finally {
    await node.close()
  }
}
