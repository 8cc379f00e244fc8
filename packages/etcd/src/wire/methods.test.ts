import { expect, test } from 'vitest'
import { METHODS } from './methods.js'

test("the JSON paths are those of etcd's gateway", () => {
  expect(Object.values(METHODS).flatMap(({ jsonPath }) => jsonPath ?? [])).toEqual([
    ...['kv/range', 'kv/put', 'kv/deleterange', 'kv/txn', 'kv/compaction', 'watch'],
    ...['lease/grant', 'lease/revoke', 'lease/keepalive', 'lease/timetolive', 'lease/leases'],
    ...['cluster/member/list', 'maintenance/status', 'maintenance/alarm', 'maintenance/defragment'],
    'auth/authenticate',
  ])
})
