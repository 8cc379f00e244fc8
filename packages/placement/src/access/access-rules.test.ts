import type { AccessChange } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { changeAccess } from './access-rules.js'

const grant = { action: 'grant', role: 'r', access: 'write', keyspace: 'k', prefix: 'p' } as const
const setUser = { action: 'set-user', user: 'u', roles: ['r'] } as const
const token = (hash: string, expiresMs: number | null = null) =>
  ({ action: 'create-token', user: 'u', token: { hash, createdMs: 5, expiresMs } }) as const
const after = (...changes: AccessChange[]) =>
  [grant, setUser, token('a'), ...changes].reduce(changeAccess, { users: [], roles: [] })
const hashesAfter = (...changes: AccessChange[]) => after(...changes).users[0]!.tokens.map(({ hash }) => hash)

it('gives nothing back to a user or a role that is removed and added again', () => {
  expect(hashesAfter({ action: 'remove-user', user: 'u' }, setUser)).toEqual([])
  expect(after({ action: 'remove-role', role: 'r' }, grant).users[0]!.roles).toEqual([])
})

it('keeps tokens until they are revoked or have expired', () => {
  expect(hashesAfter(token('expired', 5), token('b'), setUser)).toEqual(['a', 'b'])
  expect(hashesAfter(token('b'), { action: 'revoke-tokens', user: 'u', tokenId: 'a' })).toEqual(['b'])
  expect(hashesAfter(token('b'), { action: 'revoke-tokens', user: 'u' })).toEqual([])
})

it('replaces a grant for the same keys', () => {
  expect(after({ ...grant, access: 'read' }).roles[0]!.grants).toEqual([{ access: 'read', keyspace: 'k', prefix: 'p' }])
})

it.each<[string, string, AccessChange[]]>([
  ['a change of a built-in role', 'BAD_REQUEST', [{ ...grant, role: 'viewer' }]],
  ['a grant of system keys', 'BAD_REQUEST', [{ ...grant, keyspace: '' }]],
  ["a certificate's name", 'BAD_REQUEST', [{ ...setUser, user: 'certificate:admin' }]],
  ['an unknown role', 'NOT_FOUND', [{ ...setUser, roles: ['constructor'] }]],
  ['revoking a part of a grant', 'NOT_FOUND', [{ ...grant, action: 'revoke', prefix: 'pp' }]],
  ['revoking an unknown token', 'NOT_FOUND', [{ action: 'revoke-tokens', user: 'u', tokenId: '' }]],
  ['too many tokens', 'CONFLICT', Array(16).fill(token('b'))],
  ['too large a record', 'CONFLICT', [{ ...grant, prefix: 'p'.repeat(1 << 20) }]],
])('refuses %s', (_, code, changes) => {
  expect(() => after(...changes)).toThrow(expect.objectContaining({ code }))
})
