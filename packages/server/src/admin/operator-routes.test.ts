import { Buffer } from 'node:buffer'
import type { LostRanges, OperatorInfo } from '@cordillera/api'
import { CordilleraError, finding } from '@cordillera/base'
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { FakeNode, range } from '../testing/fake-node.js'
import { type Answer, serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => {
  const fresh = new FakeNode()
  served.node.placement = fresh.placement
  served.node.rangeList = fresh.rangeList
})

const post = (path: string, body?: object | string): Promise<Answer> =>
  served.send({
    method: 'POST',
    path: `/v1/admin${path}`,
    ...(body === undefined ? {} : { body: typeof body === 'string' ? body : JSON.stringify(body) }),
  })
const operatorOf = (answer: Answer) => answer.json<{ operator: OperatorInfo }>().operator
const requests = () => served.node.placement.requests

it.each([
  [2, 0.5, 200],
  [2, 0, 400],
  [2, 101, 400],
  [9, 1, 404],
])('giving node %i the weight %d is answered with %i', async (nodeId, weight, status) => {
  const request = { method: 'PUT', path: `/v1/admin/nodes/${nodeId}/weight`, body: JSON.stringify({ weight }) }
  expect((await served.send(request)).status).toBe(status)
})

describe('commands', () => {
  it.each([
    ['/nodes/2/drain', undefined, { kind: 'drain', nodeId: 2 }],
    ['/nodes/2/undrain', {}, { kind: 'undrain', nodeId: 2 }],
    ['/nodes/1/decommission', undefined, { kind: 'decommission', nodeId: 1 }],
    ['/nodes/1/recommission', '', { kind: 'recommission', nodeId: 1 }],
    ['/ranges/2/merge', undefined, { kind: 'merge', rangeId: 2 }],
    ['/ranges/2/split', undefined, { kind: 'split', rangeId: 2 }],
    ['/ranges/2/split', {}, { kind: 'split', rangeId: 2 }],
    ['/ranges/2/split', { key: '3' }, { kind: 'split', rangeId: 2, key: 'default\x003' }],
    ['/ranges/2/transfer-leader', { node: 2 }, { kind: 'transfer-leader', rangeId: 2, nodeId: 2 }],
    ['/ranges/2/replicas', { add: 2, remove: 1 }, { kind: 'change-replicas', rangeId: 2, add: 2, remove: 1 }],
    ['/ranges/2/replicas', { add: 2 }, { kind: 'change-replicas', rangeId: 2, add: 2 }],
    ['/ranges/2/replicas', { remove: 2 }, { kind: 'change-replicas', rangeId: 2, remove: 2 }],
  ])('%s %j', async (path, body, request) => {
    const answer = await post(path, body)
    expect(answer.status).toBe(202)
    expect(requests()).toEqual([request])
    expect(operatorOf(answer)).toEqual(served.node.placement.list[0])
    expect(answer.headers.location).toBe('/v1/admin/operators/1')
  })

  it('a decommission and a change of replicas obey their plans, unless they are forced', async () => {
    const refusal = new CordilleraError('CONFLICT', { detail: 'too few zones' })
    const check = vi.spyOn(served.node.health.rebalances, 'check').mockRejectedValue(refusal)
    const put = (query: string, body: object) =>
      served.send({ method: 'PUT', path: `/v1/admin/settings${query}`, body: JSON.stringify(body) })
    const { replicas } = await served.node.placement.settings()
    expect((await post('/nodes/1/decommission')).status).toBe(409)
    expect((await put('', { replicas: 7 })).status).toBe(409)
    expect((await put('', { replicas })).status).toBe(200)
    expect([requests(), (await served.node.placement.settings()).replicas]).toEqual([[], replicas])

    expect((await post('/nodes/1/decommission?force=true')).status).toBe(202)
    expect(requests()).toEqual([{ kind: 'decommission', nodeId: 1, force: true }])
    expect((await put('?force=true', { replicas: 7 })).json()).toMatchObject({ replicas: 7 })
    expect((await post('/nodes/2/drain?force=true')).status).toBe(400)
    expect((await put('', { replicas: null })).status).toBe(409)
    expect(check.mock.calls).toEqual([[{ remove: [1] }], [{ set: { replicas: 7 } }], [{ set: { replicas: 3 } }]])
    check.mockRestore()
  })

  it.each([2, 4, 6, 8])('%i replicas are refused in settings and plans, even with force', async (replicas) => {
    const before = await served.node.placement.settings()
    const put = (query: string) =>
      served.send({ method: 'PUT', path: `/v1/admin/settings${query}`, body: JSON.stringify({ replicas }) })
    for (const answer of [
      await put(''),
      await put('?force=true'),
      await post('/rebalance/plan', { set: { replicas } }),
    ]) {
      expect([answer.status, answer.json().detail]).toEqual([400, expect.stringMatching(/odd number.*majority/)])
    }
    expect(await served.node.placement.settings()).toEqual(before)
  })

  it('return the running operator when repeated', async () => {
    const first = operatorOf(await post('/nodes/2/drain'))
    expect(operatorOf(await post('/nodes/2/drain'))).toEqual(first)
    served.node.placement.next = { state: 'done' }
    served.node.placement.end(1, { state: 'done' })
    expect(operatorOf(await post('/nodes/2/drain')).state).toBe('done')
  })

  it.each(['/nodes/9/drain', '/ranges/9/split', '/ranges/9/merge', '/ranges/9/recover'])(
    '%s returns 404',
    async (path) => {
      expect((await post(path)).json()).toMatchObject({ status: 404, code: 'NOT_FOUND' })
    },
  )

  it('pass on the refusals of the node', async () => {
    served.node.placement.startFailure = new CordilleraError('CONFLICT', { detail: 'the range is being merged' })
    expect((await post('/ranges/2/merge?wait=true')).json()).toMatchObject({
      status: 409,
      code: 'CONFLICT',
      detail: 'the range is being merged',
    })
    served.node.placement.startFailure = new CordilleraError('UNAVAILABLE')
    const answer = await post('/ranges/2/merge')
    expect(answer.json()).toMatchObject({ status: 503, retry: 'other-node' })
    expect(answer.headers['retry-after']).toBe('1')
  })
})

describe('the goal of an operator', () => {
  it('shows its key as text or base64url', async () => {
    served.node.placement.next = { state: 'running', goal: { keyspace: 'default', key: '\xc3\xa9', right: 7 } }
    const text = { keyspace: 'default', key: '\u00e9', right: 7 }
    expect(operatorOf(await post('/ranges/3/split', { key: '\u00e9' }))).toMatchObject({ goal: text })
    expect((await served.get('/v1/admin/operators')).json()).toMatchObject({ operators: [{ goal: text }] })
    expect((await served.get('/v1/admin/operators/1')).json()).toMatchObject({ operator: { goal: text } })
    const error = { code: 'CONFLICT', detail: 'd' }
    served.node.placement.next = { state: 'failed', error, goal: { key: '\xff', right: 8 } }
    expect((await post('/ranges/2/split?wait=true', { key: '7' })).json()).toMatchObject({
      operator: { goal: { key: '_w', encoding: 'base64url', right: 8 } },
    })
    served.node.placement.next = { state: 'running', goal: { add: 2, remove: 1 } }
    expect(operatorOf(await post('/ranges/2/replicas', { add: 2, remove: 1 }))).toMatchObject({
      goal: { add: 2, remove: 1 },
    })
  })
})

describe('?wait=true', () => {
  it('answers 200 with the result when the operator is done', async () => {
    const answer = post('/ranges/2/split?wait=true')
    await until(() => served.node.placement.waitingCount === 1)
    served.node.placement.end(1, { state: 'done', result: { left: 2, right: 7, extra: [null] } })
    expect((await answer).status).toBe(200)
    expect(operatorOf(await answer)).toMatchObject({ state: 'done', result: { left: 2, right: 7, extra: [null] } })
    expect(served.node.placement.waits[0]).toBeGreaterThan(4_000)
    expect(served.node.placement.waits[0]).toBeLessThanOrEqual(5_000)
  })

  it('answers 200 at once when there is nothing to do', async () => {
    served.node.placement.next = { state: 'done' }
    expect((await post('/nodes/1/drain?wait=true')).status).toBe(200)
    expect((await post('/nodes/1/drain')).status).toBe(202)
    expect(served.node.placement.waits).toEqual([])
  })

  it('answers 409 with the error of a failed operator', async () => {
    const error = { code: 'UNAVAILABLE', detail: 'node 2 does not answer' }
    served.node.placement.next = { state: 'failed', error }
    const answer = await post('/ranges/2/transfer-leader?wait=true', { node: 2 })
    expect(answer.status).toBe(409)
    expect(answer.headers['content-type']).toMatch(/^application\/problem\+json/)
    expect(answer.json()).toMatchObject({
      ...error,
      status: 409,
      retry: 'other-node',
      type: 'urn:cordillera:problem:unavailable',
      operator: { operatorId: 1, state: 'failed', error },
    })
    served.node.placement.next = { state: 'failed', error: { code: 'NO_SUCH', detail: 'd' } }
    expect((await post('/ranges/2/merge?wait=true')).json()).toMatchObject({ code: 'CONFLICT', detail: 'NO_SUCH: d' })
    served.node.placement.next = { state: 'failed', error }
    expect((await post('/nodes/2/drain')).status).toBe(202)
  })

  it('answers 409 if the operator is cancelled', async () => {
    const answer = post('/ranges/2/merge?wait=true')
    await until(() => served.node.placement.waitingCount === 1)
    expect((await served.send({ method: 'DELETE', path: '/v1/admin/operators/1' })).status).toBe(200)
    expect((await answer).json()).toMatchObject({
      status: 409,
      code: 'CONFLICT',
      detail: 'operator 1 (merge) cancelled',
    })
  })

  it('answers 202 if waiting times out or fails', async () => {
    const late = await post('/ranges/2/merge?wait=true&timeoutMs=5')
    expect(late).toMatchObject({ status: 202 })
    expect(operatorOf(late).state).toBe('running')
    served.node.placement.waitFailure = new CordilleraError('UNAVAILABLE')
    expect(await post('/ranges/2/merge?wait=true')).toMatchObject({ status: 202 })
  })

  it.each(['wait=1', 'wait=yes', 'wait=', 'timeoutMs=5', 'wait=false&timeoutMs=5', 'wait=true&timeoutMs=0', 'x=1'])(
    'refuses ?%s',
    async (query) => {
      expect((await post(`/nodes/1/drain?${query}`)).json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
      expect(requests()).toEqual([])
    },
  )
})

describe('the key of a split', () => {
  const split = (rangeId: number, key: string, query = '') => post(`/ranges/${rangeId}/split${query}`, { key })

  it('is in the default keyspace unless it names another, whatever the range holds', async () => {
    served.node.rangeList = [range(4, 'orders', '\xff', null)]
    await split(4, 'ffee', '?encoding=hex')
    await split(4, '__4', '?encoding=base64url&keyspace=orders')
    served.node.rangeList = [range(5, '', '', null)]
    await split(5, '\u00e9')
    await split(5, 'm', '?keyspace=users')
    await split(5, '', '?keyspace=users')
    expect(requests().map((request) => 'key' in request && request.key)).toEqual([
      'default\x00\xff\xee',
      'orders\x00\xff\xfe',
      'default\x00\xc3\xa9',
      'users\x00m',
      'users\x00',
    ])
  })

  it('goes to the driver unchecked, and needs no reports', async () => {
    served.node.filters.length = 0
    await split(2, '9')
    expect(requests()).toEqual([{ kind: 'split', rangeId: 2, key: 'default\x009' }])
    expect(served.node.filters).toEqual([])
  })

  it.each([
    ['?encoding=hex', 'xyz', 400, 'BAD_ENCODING'],
    ['?encoding=base64url', '====', 400, 'BAD_ENCODING'],
    ['?encoding=rot13', 'a', 400, 'BAD_REQUEST'],
    ['?keyspace=a%2Fb', 'a', 400, 'BAD_REQUEST'],
    ['', '\ud800', 400, 'BAD_ENCODING'],
    ['', 'k'.repeat(4097), 413, 'KEY_TOO_LARGE'],
  ])('is refused if invalid: %s', async (query, key, status, code) => {
    expect((await split(2, key, query)).json()).toMatchObject({ status, code })
    expect(requests()).toEqual([])
  })

  it('is required by encoding and keyspace, and needs a range', async () => {
    expect((await post('/ranges/2/split?encoding=hex')).json().detail).toContain('requires key')
    expect((await post('/ranges/2/split?keyspace=a', {})).json().detail).toContain('requires key')
    expect((await split(9, 'a')).json()).toMatchObject({ status: 404 })
  })
})

describe('bodies', () => {
  it.each([
    ['/ranges/2/transfer-leader', undefined, 'the body is missing; send a JSON object with node'],
    ['/ranges/2/transfer-leader', '', 'the body is missing; send a JSON object with node'],
    ['/ranges/2/transfer-leader', '{}', 'the member node is missing'],
    ['/ranges/2/transfer-leader', '{"node":"2"}', 'node must be an integer of at least 1, not "2"'],
    ['/ranges/2/transfer-leader', '{"node":true}', 'node must be an integer of at least 1, not true'],
    ['/ranges/2/transfer-leader', '{"node":null}', 'node must be an integer of at least 1, not null'],
    ['/ranges/2/transfer-leader', '{"node":0}', 'node must be an integer of at least 1, not 0'],
    ['/ranges/2/transfer-leader', '{"node":1.5}', 'node must be an integer of at least 1, not 1.5'],
    ['/ranges/2/transfer-leader', '{"node":1e300}', 'node must be an integer of at least 1, not 1e+300'],
    ['/ranges/2/transfer-leader', '{"node":2,"nod":2}', 'unknown member "nod"; allowed members: node'],
    ['/ranges/2/transfer-leader', '{"node":2,"__proto__":{}}', 'unknown member "__proto__"; allowed members: node'],
    ['/ranges/2/transfer-leader', '[2]', 'the body must be a JSON object, not [2]'],
    ['/ranges/2/transfer-leader', 'null', 'the body must be a JSON object, not null'],
    ['/ranges/2/transfer-leader', '"x"', 'the body must be a JSON object, not "x"'],
    ['/ranges/2/replicas', undefined, 'the body is missing; send a JSON object with add, remove'],
    ['/ranges/2/replicas', '{}', 'the body must have at least one of add, remove'],
    ['/ranges/2/replicas', '{"add":1,"remove":1}', 'add and remove must be different nodes'],
    ['/ranges/2/split', '{"key":7}', 'key must be a string, not 7'],
    ['/ranges/2/merge', '{"with":3}', 'unknown member "with"; allowed members: version, rightVersion'],
    ['/nodes/2/drain', '0', 'the body must be a JSON object, not 0'],
    ['/ranges/2/recover', '{"acceptDataLoss":"yes"}', 'acceptDataLoss must be true or false, not "yes"'],
  ])('%s %s', async (path, body, detail) => {
    expect((await post(path, body)).json()).toMatchObject({ status: 400, code: 'BAD_REQUEST', detail })
    expect(requests()).toEqual([])
  })

  it('that are not JSON, not UTF-8 or too long are refused', async () => {
    expect((await post('/nodes/2/drain', '{')).json().detail).toMatch(/^the body is not JSON: /)
    const invalid = { method: 'POST', path: '/v1/admin/nodes/2/drain', body: Buffer.from([0x22, 0xff, 0x22]) }
    expect((await served.send(invalid)).json()).toMatchObject({ status: 400, detail: 'the body is not UTF-8' })
    expect((await post('/ranges/2/split', `{"key":"${'k'.repeat(70_000)}"}`)).json()).toMatchObject({
      status: 400,
      code: 'BAD_REQUEST',
      detail: 'the body can have at most 65536 bytes',
    })
    expect(requests()).toEqual([])
  })

  it('with a malformed Content-Type are refused with advice', async () => {
    const path = '/v1/admin/ranges/2/transfer-leader'
    const answer = await served.send({ method: 'POST', path, body: '{"node":2}', headers: { 'content-type': ';;' } })
    expect(answer.json()).toMatchObject({
      code: 'BAD_REQUEST',
      detail: 'invalid Content-Type; omit it or use application/json',
    })
  })

  it.each(['application/json', 'application/x-www-form-urlencoded', 'text/plain; charset=x', ''])(
    'are parsed as JSON despite Content-Type: %s',
    async (type) => {
      const path = '/v1/admin/ranges/2/transfer-leader'
      const answer = await served.send({ method: 'POST', path, body: '{"node":2}', headers: { 'content-type': type } })
      expect([202, 400]).toContain(answer.status)
      if (type !== '') expect(answer.status).toBe(202)
    },
  )
})

describe('recovery', () => {
  it('asks for a confirmation, and says what may be lost', async () => {
    for (const body of [undefined, {}, { acceptDataLoss: false }]) {
      expect((await post('/ranges/2/recover', body)).json()).toMatchObject({
        status: 400,
        code: 'BAD_REQUEST',
        detail: 'the last 3 entries of node 2 may be lost',
      })
    }
    expect(served.node.placement.list).toEqual([])
    expect(operatorOf(await post('/ranges/2/recover', { acceptDataLoss: true })).kind).toBe('recover')
  })

  it('lists the ranges that the doctor finds without a majority, or the given one', async () => {
    const texts = { severity: 'critical', title: '', cause: '', next: '' } as const
    const findings = [
      finding({ ...texts, code: 'RANGE_NO_MAJORITY', ranges: [10, 2] }),
      finding({ ...texts, code: 'SYSTEM_RANGE_DOWN', ranges: [1] }),
      finding({ ...texts, code: 'UNDER_REPLICATED', ranges: [3] }),
      finding({ ...texts, code: 'REPLICA_FAILED', ranges: [4] }),
      finding({ ...texts, code: 'REPLICA_FAILED', severity: 'warning', ranges: [5] }),
    ]
    vi.spyOn(served.node, 'doctor').mockResolvedValueOnce({ ...(await new FakeNode().doctor()), findings })
    const list = async (query: string) => {
      const { ranges } = (await served.send({ method: 'GET', path: `/v1/admin/recovery${query}` })).json<LostRanges>()
      return ranges.map(({ rangeId }) => rangeId)
    }
    expect([await list(''), await list('?range=7')]).toEqual([[1, 2, 4, 10], [7]])
  })

  it('recovers only a confirmed list of limited length, with fingerprints', async () => {
    const one = { rangeId: 2, fingerprint: 'f' }
    for (const body of [
      { ranges: [one] },
      { acceptDataLoss: false, ranges: [one] },
      { acceptDataLoss: true },
      { acceptDataLoss: true, ranges: [{ rangeId: 2 }] },
      { acceptDataLoss: true, ranges: Array(101).fill(one) },
    ]) {
      expect((await post('/recovery', body)).json()).toMatchObject({ code: 'BAD_REQUEST' })
    }
    expect(served.node.placement.list).toEqual([])
    const answer = await post('/recovery', { acceptDataLoss: true, ranges: [one] })
    expect(answer.json()).toMatchObject({ ranges: [{ rangeId: 2 }] })
  })
})

describe('operators', () => {
  it('are listed, found, waited for and cancelled', async () => {
    await post('/nodes/1/drain')
    await post('/ranges/2/merge')
    const list = (await served.get('/v1/admin/operators')).json<{ operators: OperatorInfo[] }>().operators
    expect(list.map(({ operatorId }) => operatorId)).toEqual([2, 1])
    expect(operatorOf(await served.get('/v1/admin/operators/1'))).toEqual(list[1])
    expect(served.node.placement.waits).toEqual([0])
    const waiting = served.get('/v1/admin/operators/1?wait=true&timeoutMs=60000')
    await until(() => served.node.placement.waitingCount === 1)
    const cancelled = await served.send({ method: 'DELETE', path: '/v1/admin/operators/1' })
    expect([cancelled.status, operatorOf(cancelled).state]).toEqual([200, 'cancelled'])
    expect(await waiting).toMatchObject({ status: 200 })
    expect(operatorOf(await waiting).state).toBe('cancelled')
    const again = await served.send({ method: 'DELETE', path: '/v1/admin/operators/1' })
    expect([again.status, operatorOf(again).state]).toEqual([200, 'cancelled'])
  })

  it('return 404 for unknown ids', async () => {
    for (const method of ['GET', 'DELETE']) {
      expect((await served.send({ method, path: '/v1/admin/operators/7' })).json()).toMatchObject({ code: 'NOT_FOUND' })
    }
    expect((await served.get('/v1/admin/operators/x')).status).toBe(404)
  })
})

describe('explanations and hashes', () => {
  it('cover one range or all ranges', async () => {
    const explained = await served.get('/v1/admin/ranges/2/explain')
    expect(explained.json()).toEqual(await served.node.placement.explain(2))
    expect((await served.get('/v1/admin/ranges/9/explain')).status).toBe(404)
    const all = (await post('/hash')).json<{ ranges: object[] }>()
    expect(all).toEqual({ ranges: await served.node.placement.hashes(undefined) })
    expect((await post('/hash?range=2')).json()).toEqual({ ranges: [all.ranges[1]] })
    expect((await post('/ranges/1/scrub')).json()).toMatchObject({ result: 'incomplete' })
    expect((await post('/ranges/2/scrub')).json()).toMatchObject({ result: 'consistent' })
    expect((await post('/hash?range=9')).status).toBe(404)
    for (const query of ['range=x', 'range=0', 'range=', 'key=a']) {
      expect((await post(`/hash?${query}`)).json()).toMatchObject({ code: 'BAD_REQUEST' })
    }
  })
})

it('a pause takes an optional duration, and refuses an absurd one', async () => {
  const post = (name: string, body = '') => served.send({ method: 'POST', path: `/v1/admin/rebalance/${name}`, body })
  expect((await post('pause')).json()).toEqual({ pause: { until: null } })
  const untilMs = () => served.node.placement.current.rebalancePausedUntilMs
  expect(untilMs()).toBe(Number.MAX_SAFE_INTEGER)
  const timed = (await post('pause', '{"durationMs":60000}')).json()
  for (const body of ['{"durationMs":0}', '{"durationMs":1e15}', '{"durationMs":"1h"}', '{"for":1}'])
    expect((await post('pause', body)).json()).toMatchObject({ code: 'BAD_REQUEST' })
  expect(timed).toEqual({ pause: { until: new Date(untilMs()).toISOString() } })
  expect((await post('resume')).json()).toEqual({ pause: null })
  expect(served.node.placement.chosen).not.toHaveProperty('rebalancePausedUntilMs')
})

describe('settings', () => {
  const put = (body: string) => served.send({ method: 'PUT', path: '/v1/admin/settings', body })

  it('are flat, and merged by PUT', async () => {
    const before = (await served.get('/v1/admin/settings')).json<object>()
    expect(before).toEqual(served.node.placement.current)
    const changed = { placementEnabled: false, balanceTolerance: 0.5 }
    expect((await put(JSON.stringify(changed))).json()).toEqual({ ...before, ...changed })
    expect((await put('{}')).json()).toEqual({ ...before, ...changed })
  })

  it('are listed as chosen until null resets them', async () => {
    const chosen = async () => (await served.get('/v1/admin/settings/chosen')).json<object>()
    const before = await chosen()
    expect(before).not.toHaveProperty('movesPerNodeMax')
    await put('{"movesPerNodeMax":4}')
    expect(await chosen()).toEqual({ ...before, movesPerNodeMax: 4 })
    expect((await put('{"movesPerNodeMax":null}')).json()).toMatchObject({ movesPerNodeMax: 2 })
    expect(await chosen()).toEqual(before)
  })

  it.each([
    ['', 'the body is missing'],
    ['{"replica":3}', 'unknown member "replica"; allowed members: placementEnabled, replicas,'],
    ['{"replicas":0}', 'replicas must be an integer from 1 to 9, not 0'],
    ['{"replicas":"3"}', 'replicas must be an integer from 1 to 9, not "3"'],
    ['{"placementEnabled":1}', 'placementEnabled must be true or false, not 1'],
    ['{"balanceTolerance":1.5}', 'balanceTolerance must be a number from 0 to 1, not 1.5'],
    ['{"replicas":5,"movesPerNodeMax":0}', 'movesPerNodeMax must be an integer from 1 to 64, not 0'],
    ['{"rangeMergeBytes":33554433}', 'rangeMergeBytes must be at most half of rangeSplitBytes'],
  ])('%s is refused', async (body, detail) => {
    const before = served.node.placement.current
    const answer = await put(body)
    expect(answer.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
    expect(answer.json().detail).toContain(detail)
    expect(served.node.placement.current).toEqual(before)
  })
})

describe('other methods', () => {
  it.each([
    ['/v1/admin/nodes/1/drain', 'POST'],
    ['/v1/admin/hash', 'POST'],
    ['/v1/admin/ranges/2/split', 'POST'],
    ['/v1/admin/ranges/2/explain', 'GET, HEAD'],
    ['/v1/admin/operators', 'GET, HEAD'],
    ['/v1/admin/operators/1', 'GET, HEAD, DELETE'],
    ['/v1/admin/settings', 'GET, HEAD, PUT'],
    ['/v1/openapi.json', 'GET, HEAD'],
  ])('on %s return 405', async (path, allow) => {
    for (const method of ['GET', 'POST', 'PUT', 'DELETE', 'PATCH', 'OPTIONS']) {
      if (allow.split(', ').includes(method)) continue
      const answer = await served.send({ method, path, body: '{"a":' })
      expect(answer.json()).toMatchObject({ status: 405, code: 'METHOD_NOT_ALLOWED' })
      expect(answer.headers.allow).toBe(allow)
    }
  })
})

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve))
}

it('keeps to timeoutMs when the placement driver does not answer', async () => {
  vi.spyOn(served.node.placement, 'startOperator').mockReturnValue(new Promise(() => {}))
  vi.spyOn(served.node.placement, 'awaitOperator').mockReturnValue(new Promise(() => {}))
  const wait = '?wait=true&timeoutMs=1'
  const answers = await Promise.all([post(`/nodes/2/drain${wait}`), served.get(`/v1/admin/operators/1${wait}`)])
  expect(answers.map(({ status }) => status)).toEqual([504, 503])
})
