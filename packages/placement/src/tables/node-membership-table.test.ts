import { systemKey } from '@cordillera/ranges'
import type { TableRow } from '@cordillera/router'
import { expect, it } from 'vitest'
import { NodeMembershipTable } from './node-membership-table.js'

/** `list` reads the rows at once, but resolves only when the test releases it. */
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

it('a stale read undoes neither a later write nor a later read', async () => {
  const { table, reads } = slowTable()
  const memberships = new NodeMembershipTable(table)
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
