import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { updatePage } from './page.js'
import { protocolTable } from './tables.js'

const published = readFileSync(new URL('../../../cordillera/docs/why-raft.md', import.meta.url), 'utf8')
/** It has another seed than the published page, to show that no result depends on one. */
const fresh = await updatePage(published, 2)

/** Hides what a seed decides: times, rates, and which node sends what in a diagram. */
function withoutTiming(text: string): string {
  const kindsOfLines = (diagram: string) => [...new Set(diagram.match(/(?<= ms, )[a-z-]+/g))].sort().join()
  return text
    .replace(/```mermaid.*?```/gs, kindsOfLines)
    .replace(/--seed \d+|[\d,.]+ (?:ms|s|messages\/s|among)\b/g, '#')
}

test('the page is current (npm run lab -- --update-page)', () => {
  expect(withoutTiming(published)).toBe(withoutTiming(fresh))
})

describe.each([
  ['published', published],
  ['fresh', fresh],
])('the %s results support the text of the page', (_, page) => {
  /** The cells of Paxos, Multi-Paxos, Raft and primary-backup. */
  function cells(label: string): string[] {
    const line = page.split('\n').find((one) => one.startsWith(`| ${label}`))
    return line!.split(' | ').slice(1, 5)
  }
  const numbers = (label: string) => cells(label).map((cell) => Number.parseFloat(cell.replace(',', '')))

  test('Multi-Paxos and Raft cost the same', () => {
    expect(numbers('messages per write')).toEqual([16, 8, 8, 4])
    expect(numbers('syncs per write')).toEqual([10, 5, 5, 5])
    expect(numbers('round trips per write')).toEqual([2, 1, 1, 0])
  })

  test('the timeout decides the failover time, unless there is no leader', () => {
    const [paxos, ...others] = numbers('leader crash')
    expect(paxos).toBeLessThan(100)
    for (const ms of others) expect(Math.abs(ms - 1_000)).toBeLessThanOrEqual(200)
  })

  test('an even size survives no more crashes than the odd size below it', () => {
    const survived = [2, 3, 4, 5].map((nodes) => numbers(`${nodes} nodes: crashes`).join())
    expect(survived).toEqual(['0,0,0,1', '1,1,1,2', '1,1,1,3', '2,2,2,4'])
    expect(cells('4 nodes: split')).toEqual(['both stop', 'both stop', 'both stop', 'BOTH write, WRITE LOST'])
  })

  test('batching and pipelining gain more than a change of protocol', () => {
    expect(Math.min(...numbers('writes/s, both'))).toBeGreaterThan(Math.max(...numbers('writes/s, one')))
  })

  test('correct Paxos holds, and every planted bug is caught', () => {
    expect(cells('Paxos as it is')[1]).toMatch(/^holds in .* 3 values can win/)
    expect(page).not.toContain('MISSED')
  })

  test('each alternative shows its gain and its price', () => {
    expect(cells('CRDT').join()).toMatch(/2 of 2 sides.*5 of 5 nodes.*11 of 10 tickets/)
    expect(cells('lease').join()).toMatch(/1 refused, 0 accepted.*0 refused, 1 accepted/)
    expect(cells('gossip').join()).toMatch(
      /sends 2(\.\d)? messages\/s among 5 nodes, and 2(\.\d)? among 50.*only after \d\d s/,
    )
  })

  test('the diagrams end as described', () => {
    expect(page).toMatch(/leads in term 2.*entries=\[""\].*answers ok to "x"/s)
    expect(page).toMatch(/answers ok to "x".*takes over.*answers ok to "y".*discards \["x"\]/s)
  })
})

test.each([2, 3])('the verdicts are the same with seed %i', async (seed) => {
  const [, ...rows] = await protocolTable({ seed }, ['split', 'death', 'clock', 'duel', 'backoff'])
  const done = expect.stringMatching(/^both in/)
  expect(rows.map((row) => row.slice(1, 5))).toEqual([
    ['3 go on', '3 go on', '3 go on', 'BOTH write, WRITE LOST'],
    ['kept', 'kept', 'kept', 'WRITE LOST'],
    ['applied once', 'applied once', 'applied once', 'applied once'],
    ['safe', 'safe', 'safe', 'SPLIT BRAIN, WRITE LOST'],
    ['LIVELOCK', done, done, done],
    [done, done, done, done],
  ])
})
