import { systemKey } from '@cordillera/ranges'
import type { TableRow } from '@cordillera/router'
import { expect, it } from 'vitest'
import { Memberships } from './memberships.js'

/** Rows that are read at once, and handed out when the test says so. */
function slowTable() {
  const rows = new Map<string, TableRow>()
  const reads: (() => void)[] = []
  let version = 0
  const table = {
    get: async (key: string) => rows.get(key),
    put: async (key: string, value: unknown) => {
      rows.set(key, { key, value, version: ++version })
      return version
    },
    list: () => {
      const found = [...rows.values()]
      return new Promise<TableRow[]>((resolve) => reads.push(() => resolve(found)))
    },
  }
  return { table, reads }
}

it('a read that was begun before a write does not undo it, nor what a later read has found', async () => {
  const { table, reads } = slowTable()
  const memberships = new Memberships(table)
  await memberships.set(2, 'draining')
  const early = memberships.refresh()
  await memberships.set(2, 'member')
  await memberships.set(3, 'decommissioned')
  await table.put(systemKey('membership', 4), { nodeId: 4, membership: 'decommissioning' })
  const late = memberships.refresh()
  reads[1]!()
  await late
  reads[0]!()
  await early
  expect([2, 3, 4, 5].map((nodeId) => memberships.of(nodeId))).toEqual([
    'member',
    'decommissioned',
    'decommissioning',
    'member',
  ])
  expect(memberships.decommissioned()).toEqual([3])
})
