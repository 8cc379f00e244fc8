import { KEY_BYTES_MAX } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import type { RequestOp, TxnRequest } from '../messages.js'
import { compare, del, get, nested, put, refusalOf, txn, userWith } from '../testing/requests.js'
import { checkRange, checkTxn } from './check-request.js'

const TOO_LONG = 'k'.repeat(KEY_BYTES_MAX + 1)
const TOO_MANY = 'etcdserver: too many operations in txn request'
const isAbsent = (range: string) => compare(range, 'version', '=', 0)
const gets = (count: number) => Array<RequestOp>(count).fill(get('a'))
const check = (request: TxnRequest) => refusalOf(() => checkTxn(request, { login: undefined }))

test.each<[string, RequestOp, string]>([
  ['a put without a key', put(''), 'key is not provided'],
  ['a range without a key', get('..z'), 'key is not provided'],
  ['a delete without a key', del('..'), 'key is not provided'],
  ['a comparison without a key', nested([isAbsent('')], []), 'key is not provided'],
  ['a put of a long key', put(TOO_LONG), `the limit is ${KEY_BYTES_MAX}`],
  ['a get of a long key', get(TOO_LONG), `the limit is ${KEY_BYTES_MAX}`],
  ['a value that is to be ignored', put('a', 'v', { ignoreValue: true }), 'value is provided'],
  ['a lease that is to be ignored', put('a', 'v', { lease: 1n, ignoreLease: true }), 'lease is provided'],
  ['an unknown sort order', get('a', { sortOrder: 3 }), 'invalid sort option'],
  ['a negative sort target', get('a', { sortTarget: -1 }), 'invalid sort option'],
  ['an unknown result', nested([{ ...isAbsent('a'), result: 4 }], []), 'unknown result or target'],
  ['an unknown target', nested([{ ...isAbsent('a'), target: 5 }], []), 'unknown result or target'],
  ['an empty operation', {}, 'key not found'],
  ['two requests in one operation', { ...put('a'), ...get('a') }, 'several requests'],
])('%s is refused in every branch', async (_, operation, message) => {
  expect(await check(txn([], [operation]))).toContain(message)
  expect(await check(txn([], [], [operation]))).toContain(message)
  expect(await check(txn([], [nested([], [], [operation])]))).toContain(message)
})

test('the longest key is valid, and the bounds of a range may be longer', async () => {
  expect(await check(txn([], [put(TOO_LONG.slice(1)), get(`${TOO_LONG}..${TOO_LONG}z`)]))).toBeUndefined()
})

test.each<[string, TxnRequest, string | undefined]>([
  ['128 in each list', txn(Array(128).fill(isAbsent('a')), gets(128), gets(128)), undefined],
  ['129 comparisons', txn(Array(129).fill(isAbsent('a')), []), TOO_MANY],
  ['129 in the failure branch', txn([], [], gets(129)), TOO_MANY],
  ['as many nested ones as the parent leaves', txn([], [...gets(99), nested([], gets(28))]), undefined],
  ['one nested operation more', txn([], [...gets(99), nested([], gets(29))]), TOO_MANY],
  ['4,096 in all lists', txn([], Array(64).fill(nested([], gets(63)))), undefined],
  ['4,097 in all lists', txn([isAbsent('a')], Array(64).fill(nested([], gets(63)))), TOO_MANY],
])('the number of operations: %s', async (_, request, refusal) => {
  expect(await check(request)).toBe(refusal)
})

test.each<[string, RequestOp[], boolean]>([
  ['two puts of a key', [put('a'), put('a')], true],
  ['a put, then a delete', [put('b'), del('a..c')], true],
  ['a delete, then a put', [del('a..'), put('b')], true],
  ['a put and a nested put', [put('a'), nested([], [], [put('a')])], true],
  ['a nested put and a nested delete', [nested([], [put('a')]), nested([], [], [del('a')])], true],
  ['two puts in one nested branch', [nested([], [put('a'), put('a')])], true],
  ['the two branches of a nested transaction', [nested([], [put('a')], [del('a')])], false],
  ['two deletes', [del('a..c'), del('b..d')], false],
  ['a put at the end of a deleted range', [del('a..c'), put('c')], false],
  ['a put and a reversed delete', [del('c..a'), put('b'), put('c')], false],
])('writes that may overlap: %s', async (_, operations, isRefused) => {
  const refusal = isRefused ? 'etcdserver: duplicate key given in txn request' : undefined
  expect(await check(txn([], operations))).toBe(refusal)
  expect(await check(txn([], [put('a')], operations))).toBe(refusal)
})

test.each<[string, TxnRequest, boolean]>([
  ['reads and writes within the grants', txn([isAbsent('r')], [get('r..s'), del('w..x')], [put('w1')]), true],
  ['a comparison of another key', txn([isAbsent('a')], []), false],
  ['a range that ends beyond the grant', txn([], [get('r..t')]), false],
  ['a range without an end', txn([], [get('w..')]), false],
  ['a delete of a readable key', txn([], [del('r')]), false],
  ['a put in the branch that will not run', txn([], [], [put('r')]), false],
  ['a nested put', txn([], [nested([], [], [put('r')])]), false],
  ['a nested comparison', txn([], [nested([isAbsent('a')], [])]), false],
])('grants: %s', async (_, request, isAllowed) => {
  const refusal = await refusalOf(() => checkTxn(request, { login: userWith({ read: 'r', write: 'w' }) }))
  expect(refusal).toBe(isAllowed ? undefined : 'etcdserver: permission denied')
})

test('a lone range is validated before its grant is checked', async () => {
  const checked = (range: string) =>
    refusalOf(() => checkRange(get(range).requestRange, { login: userWith({ read: 'r' }) }))
  expect(await checked('')).toBe('etcdserver: key is not provided')
  expect(await checked('a')).toBe('etcdserver: permission denied')
  expect(await checked('r..s')).toBeUndefined()
})
