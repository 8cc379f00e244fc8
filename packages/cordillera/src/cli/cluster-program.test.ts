import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { type Answer, FakeNode, json, problem } from '../testing/fake-node.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

const operator = (change: object = {}) => ({
  operatorId: 7,
  kind: 'split',
  rangeId: 2,
  nodeId: null,
  state: 'running',
  reason: 'asked for',
  step: 'waiting for the leader',
  startedAt: '2026-01-01T00:00:00.000Z',
  deadline: '2026-01-01T00:10:00.000Z',
  endedAt: null,
  ...change,
})
const done = operator({ state: 'done', result: { left: 2, right: 9 } })

/** Sends the responses in order, and then repeats the last one. */
function inTurn(...answers: readonly Answer[]): Answer {
  let at = 0
  return (res, req) => answers[Math.min(at++, answers.length - 1)]!(res, req)
}

const requests = () => node.received.map(({ method, url, body }) => `${method} ${url} ${body}`.trim())
const WAIT = 'GET /v1/admin/operators/7?wait=true&timeoutMs=30000'

describe('read-only commands', () => {
  it('status', async () => {
    const body = { clusterId: 'c', version: '0.1.0', nodeCount: 3, rangeCount: 17, healthy: true, health: 'fine' }
    node.answer = json(body)
    expect((await node.run(['status'])).out).toMatch(/nodes +3\n/)
    expect((await node.run(['status', '-o', 'json'])).out).toBe(`${JSON.stringify(body)}\n`)
    expect(node.received[0]!.url).toBe('/v1/admin/cluster')
  })

  it('range hot', async () => {
    node.answer = json({ ranges: [] })
    expect((await node.run(['range', 'hot'])).out).toMatch(/^RANGE .* WRITES\/S/)
    expect(requests()).toEqual(['GET /v1/admin/ranges?sort=load&limit=10'])
  })

  it('node ls, node show', async () => {
    node.answer = json({ nodes: [{ nodeId: 1, state: 'live', httpAddress: 'h:1', peerAddress: 'h:2', locality: '' }] })
    const { out } = await node.run(['node', 'ls'])
    expect(out.split('\n')[0]).toMatch(/^NODE +STATE +HTTP/)
    expect(out.split('\n')[1]).toMatch(/^ +1 +live +h:1 +h:2/)
    expect((await node.run(['node', 'show', '1'])).out).toMatch(/^NODE +1\npeerAddress|^NODE +1\nstate +live/)
    expect(node.received.map(({ url }) => url)).toEqual(['/v1/admin/nodes', '/v1/admin/nodes/1'])
  })

  it('node weight sends only a valid weight', async () => {
    node.answer = json({ weight: 0.5 })
    expect((await node.run(['node', 'weight', '3', '0.5'])).out).toBe('node 3 has a weight of 0.5\n')
    expect((await node.run(['node', 'weight', '3', '0'])).err).toContain('CONFIG_INVALID: WEIGHT must be a number from')
    expect(requests()).toEqual(['PUT /v1/admin/nodes/3/weight {"weight":0.5}'])
  })

  it('node ls shows no size or load for a node that does not answer', async () => {
    node.answer = json({ nodes: [{ nodeId: 1, state: 'down', replicas: 13, leaders: 0, bytes: 0, readsPerSec: 0 }] })
    expect((await node.run(['node', 'ls'])).out).toMatch(/ 13 +0( +-){5}\n/)
  })

  it('node ls shows no size for a machine with a process that does not answer', async () => {
    const figures = { replicas: 1, leaders: 0, readsPerSec: 0, writesPerSec: 0, fsyncP50Ms: 0, fsyncP99Ms: 0 }
    const first = { ...figures, nodeId: 1, state: 'live', bytes: 0 }
    node.answer = json({ nodes: [first, { ...first, nodeId: 2, machine: 1, state: 'down' }] })
    expect((await node.run(['node', 'ls'])).out).toMatch(/ 2 +0 +-( +0){4} +1\/2\n/)
  })

  it('range ls and range show print no size that nobody has reported', async () => {
    const range = { rangeId: 2, label: 'k', keyspace: 'k', start: '', end: null, epoch: {}, term: 7, replicas: [] }
    node.answer = json({ ranges: [{ ...range, leader: null, bytes: 0 }] })
    expect((await node.run(['range', 'ls'])).out).toMatch(/ 7 +- /)
    expect((await node.run(['range', 'show', '2'])).out).toMatch(/\nbytes +-\n/)
  })

  it('node ls says since when a node has been down', async () => {
    node.answer = json({ nodes: [{ nodeId: 1, state: 'down', silentSince: '2026-01-02T03:04:05.000Z' }] })
    expect((await node.run(['node', 'ls'])).out).toContain('\n\nNode 1 has been down since 2026-01-02T03:04:05.000Z.\n')
  })

  it('range ls shows size and load, and fetches all pages', async () => {
    const range = (rangeId: number) => ({
      rangeId,
      label: 'default',
      keyspace: 'default',
      start: '',
      end: null,
      epoch: { version: 1, confVersion: 2 },
      leader: null,
      term: 0,
      bytes: 4096,
      readsPerSec: 1.5,
      writesPerSec: 22,
      replicas: [{ replicaId: 3, nodeId: 1, type: 'voter', commitIndex: 4, appliedIndex: 4, lag: null }],
    })
    node.answer = (res, req) =>
      json(req.url!.includes('cursor') ? { ranges: [range(8)] } : { ranges: [range(7)], cursor: 'next' })(res, req)
    const { out } = await node.run(['range', 'ls', '--node', '1'])
    const lines = out.trimEnd().split('\n')
    expect(lines[0]).toMatch(/SIZE +READS\/S +WRITES\/S +NODES +LAG$/)
    expect(lines[1]).toMatch(/ 7 +default .* 4 KiB +1\.5 +22 +1 +\?$/)
    expect(lines).toHaveLength(3)
    expect(node.received.map(({ url }) => url)).toEqual([
      '/v1/admin/ranges?node=1',
      '/v1/admin/ranges?node=1&cursor=next',
    ])
    expect((await node.run(['range', 'ls', '--limit', '1'])).err).toContain('--cursor next')
    const shown = (await node.run(['range', 'show', '7'])).out
    expect(node.received.at(-1)!.url).toBe('/v1/admin/ranges/7')
    expect(shown).toMatch(/^RANGE +7\n/)
    expect(shown).toMatch(/\nepoch +1\.2\n/)
    expect(shown).toMatch(/REPLICA +NODE +TYPE/)
  })

  it('range ls spells binary bounds with escapes', async () => {
    const parts = { label: 'k', keyspace: 'k', epoch: { version: 1, confVersion: 1 }, leader: 1, term: 1, bytes: 0 }
    const range = { ...parts, readsPerSec: 0, writesPerSec: 0, replicas: [] }
    const text = { ...range, rangeId: 2, start: '', end: 'b' }
    node.answer = json({ ranges: [text, { ...range, rangeId: 3, start: 'Yg', end: '_w', encoding: 'base64url' }] })
    const { out, err } = await node.run(['range', 'ls'])
    expect(out).toMatch(/\n +2 +k +b +1\.1 /)
    expect(out).toMatch(/\n +3 +k +b +\\xff +1\.1 /)
    expect(err).toBe('')
  })

  it('range ls and range show print the label, and the keyspace of a bound that could be in several', async () => {
    const range = { rangeId: 2, label: 'default, tour and others', keyspace: 'tour', start: '', end: '5' }
    node.answer = json({ ranges: [{ ...range, epoch: {}, bytes: 3 << 20, replicas: [] }] })
    expect((await node.run(['range', 'ls'])).out).toMatch(/ 2 +default, tour and others +5 in tour .* 3 MiB /)
    expect((await node.run(['range', 'show', '2'])).out).toMatch(/\nkeyspace +default, tour and others\n/)
  })

  it('range explain', async () => {
    node.answer = json({
      rangeId: 2,
      decisions: [{ at: 'T', kind: 'merge', verdict: 'no', code: 'warm', detail: 'a b' }],
    })
    expect((await node.run(['range', 'explain', '2'])).out).toMatch(/\nT +merge +no +warm +a b\n/)
  })

  it('operator ls, show and cancel', async () => {
    const failed = operator({ operatorId: 6, state: 'failed', error: { code: 'CONFLICT', detail: 'frozen' } })
    const moving = operator({ kind: 'change-replicas', nodeId: 4, goal: { add: 4, remove: 1 } })
    const cutting = operator({ goal: { keyspace: 'default', key: 'm', right: 9 } })
    node.answer = json({ operators: [done, failed, operator(), moving, cutting] })
    const lines = (await node.run(['operator', 'ls'])).out.split('\n')
    expect(lines[0]).toMatch(/^OPERATOR +KIND +RANGE +NODE +GOAL +STATE +STARTED +DETAIL +REASON$/)
    expect(lines[1]).toMatch(/ 7 +split +2 +- +- +done .* left 2, right 9 +asked for$/)
    expect(lines[2]).toMatch(/CONFLICT: frozen +asked for$/)
    expect(lines[3]).toMatch(/running .* waiting for the leader +asked for$/)
    expect(lines[4]).toMatch(/ 7 +change-replicas +2 +4 +add 4, remove 1 +running/)
    expect(lines[5]).toMatch(/ 7 +split +2 +- +keyspace "default", key "m", right 9 +running/)
    node.answer = json({ operator: operator() })
    expect((await node.run(['operator', 'show', '7'])).out).toMatch(/reason +asked for\n/)
    expect((await node.run(['operator', 'cancel', '7', '-o', 'json'])).out).toBe(
      `${JSON.stringify({ operator: operator() })}\n`,
    )
    expect(requests().slice(1)).toEqual(['GET /v1/admin/operators/7', 'DELETE /v1/admin/operators/7'])
  })
})

describe('a command', () => {
  it.each([
    ['node drain 3', '/nodes/3/drain', {}],
    ['node undrain 3', '/nodes/3/undrain', {}],
    ['node decommission 3', '/nodes/3/decommission', {}],
    ['node decommission 3 --force', '/nodes/3/decommission?force=true', {}],
    ['node recommission 3', '/nodes/3/recommission', {}],
    ['range split 2', '/ranges/2/split', {}],
    ['range split 2 --key m', '/ranges/2/split', { key: 'm' }],
    ['range split 2 --key ff --encoding hex', '/ranges/2/split?encoding=hex', { key: 'ff' }],
    ['range split 2 --key m --keyspace a', '/ranges/2/split?keyspace=a', { key: 'm' }],
    ['range split 2 --key 8 --keyspace a --hashed', '/ranges/2/split?keyspace=a&hashed=true', { key: '8' }],
    ['range split 2 --at-version 3', '/ranges/2/split', { version: 3 }],
    ['range merge 2', '/ranges/2/merge', {}],
    ['range merge 2 --at-version 3', '/ranges/2/merge', { version: 3 }],
    ['range merge 2 --right-version 4', '/ranges/2/merge', { rightVersion: 4 }],
    ['range transfer-leader 2 --to 3', '/ranges/2/transfer-leader', { node: 3 }],
    ['range move 2 --from 1 --to 4', '/ranges/2/replicas', { add: 4, remove: 1 }],
  ])('%s', async (line, target, body) => {
    node.answer = json({ operator: done }, 202)
    const err = /^range (move|transfer)/.test(line) ? expect.stringMatching(/may undo.*rebalance pause/s) : ''
    expect(await node.run(line.split(' '))).toMatchObject({ status: 0, err })
    expect(requests()).toEqual([`POST /v1/admin${target} ${JSON.stringify(body)}`])
    expect(node.receivedHeaders[0]!['content-type']).toBe('application/json')
  })

  it('range split looks up the range of its key', async () => {
    node.answer = inTurn(json({ ranges: [{ rangeId: 5, start: 'z' }] }), json({ operator: done }))
    expect(await node.run('range split --key m --keyspace a'.split(' '))).toMatchObject({ status: 0 })
    expect(requests()).toEqual([
      'GET /v1/admin/ranges?key=m&keyspace=a',
      'POST /v1/admin/ranges/5/split?keyspace=a {"key":"m"}',
    ])
    node.answer = json({ ranges: [], incomplete: true })
    expect((await node.run('range split --key m'.split(' '))).err).toContain('UNAVAILABLE')
  })

  it('range split looks up a hashed key like any other', async () => {
    node.answer = inTurn(json({ ranges: [{ rangeId: 5, start: 'c' }] }), json({ operator: done }))
    await node.run('range split --key apple --keyspace a --hashed'.split(' '))
    expect(requests()).toEqual([
      'GET /v1/admin/ranges?key=apple&keyspace=a&hashed=true',
      'POST /v1/admin/ranges/5/split?keyspace=a&hashed=true {"key":"apple"}',
    ])
  })

  it.each(Object.entries({ 2: 5, 4: 6, 7: 6, c: 7 }))(
    'range split finds bucket %s of a hashed keyspace',
    async (bucket, rangeId) => {
      const ranges = ['z', '4', '8'].map((start, i) => ({ rangeId: 5 + i, start }))
      const pages = inTurn(json({ ranges: ranges.slice(0, 2), cursor: 'next' }), json({ ranges: ranges.slice(2) }))
      node.answer = (res, req) => (req.method === 'GET' ? pages : json({ operator: done }))(res, req)
      await node.run(`range split --bucket ${bucket} --keyspace a --hashed`.split(' '))
      expect(requests()[0]).toBe('GET /v1/admin/ranges?keyspace=a&hashed=true')
      expect(requests().at(-1)).toBe(
        `POST /v1/admin/ranges/${rangeId}/split?keyspace=a&hashed=true {"bucket":"${bucket}"}`,
      )
    },
  )

  it('range scatter repeats its request until the ranges are scattered', async () => {
    node.answer = inTurn(json({ done: false }), json({ done: true }))
    const result = await node.run('range scatter g p --keyspace a -o json'.split(' '))
    expect(result).toEqual({ status: 0, out: '{"done":true}\n', err: '' })
    await node.run('range scatter --prefix u'.split(' '))
    const atKeys = 'POST /v1/admin/ranges/scatter?keyspace=a {"keys":["g","p"]}'
    expect(requests()).toEqual([atKeys, atKeys, 'POST /v1/admin/ranges/scatter {"prefix":"u"}'])
  })

  it('waits for its operator and reports progress', async () => {
    const steps = [operator(), operator({ step: 'b' }), operator({ step: 'b' }), done]
    node.answer = inTurn(...steps.map((step) => json({ operator: step })))
    const { status, out, err } = await node.run(['range', 'split', '2'])
    expect(status).toBe(0)
    expect(out).toMatch(/done .* left 2, right 9 +asked for\n$/)
    expect(err).toBe('operator 7 (split): waiting for the leader\noperator 7 (split): b\n')
    expect(requests().slice(1)).toEqual([WAIT, WAIT, WAIT])
    node.answer = inTurn(json({ operator: operator() }, 202), json({ operator: done }))
    const body = await node.run(['range', 'split', '2', '--wait', '-o', 'json'])
    expect(body).toEqual({ status: 0, out: `${JSON.stringify({ operator: done })}\n`, err: '' })
  })

  it('asks again soon while its operator has only begun, to say what it waits for', async () => {
    node.answer = inTurn(...[operator({ step: 'begun' }), operator(), done].map((step) => json({ operator: step })))
    await node.run(['range', 'merge', '2'])
    expect(requests().slice(1)).toEqual(['GET /v1/admin/operators/7?wait=true&timeoutMs=1000', WAIT])
  })

  it('returns at once with --no-wait', async () => {
    node.answer = json({ operator: operator() }, 202)
    const { status, out } = await node.run(['node', 'drain', '1', '--no-wait'])
    expect([status, node.received.length]).toEqual([0, 1])
    expect(out).toContain('running')
  })

  it('fails when its operator fails, or is cancelled', async () => {
    const error = { code: 'UNAVAILABLE', detail: 'node 4 does not answer' }
    node.answer = inTurn(json({ operator: operator() }), json({ operator: operator({ state: 'failed', error }) }))
    expect(await node.run(['range', 'split', '2', '-o', 'json'])).toEqual({
      status: 1,
      out: '',
      err: 'cordillera: UNAVAILABLE: operator 7 (split) failed: node 4 does not answer (try again, or use another node with --endpoint)\n',
    })
    node.answer = json({ operator: operator({ state: 'cancelled', step: 'cancelled because of x' }) })
    expect((await node.run(['range', 'split', '2'])).err).toContain(
      'CONFLICT: operator 7 (split) cancelled because of x',
    )
    node.answer = json({ operator: operator({ state: 'failed', error: { code: 'NEW', detail: 'd' } }) })
    expect((await node.run(['range', 'split', '2'])).err).toContain('CONFLICT: operator 7 (split) failed: NEW: d')
  })

  it('keeps waiting after a transient error, and gives advice after a permanent one', async () => {
    node.answer = inTurn(json({ operator: operator() }), problem(503, 'UNAVAILABLE'), json({ operator: done }))
    expect(await node.run(['range', 'split', '2'])).toMatchObject({ status: 0 })
    node.answer = inTurn(json({ operator: operator() }), problem(404, 'NOT_FOUND'))
    const { status, err } = await node.run(['range', 'split', '2', '-o', 'json'])
    expect(status).toBe(1)
    expect(err).toContain('NOT_FOUND: the detail; the operator continues without this command')
    expect(err).toContain('cordillera operator show 7')
  })

  it('gives advice when the response is lost', async () => {
    node.answer = (res) => res.destroy()
    expect((await node.run(['node', 'drain', '1'])).err).toMatch(/OUTCOME_UNKNOWN: .*cordillera operator ls/)
    expect((await node.run(['operator', 'cancel', '1'])).err).toMatch(/OUTCOME_UNKNOWN: .*cordillera operator ls/)
    node.answer = problem(504, 'OUTCOME_UNKNOWN')
    expect((await node.run(['range', 'merge', '1'])).err).toMatch(/OUTCOME_UNKNOWN: .*cordillera operator ls/)
  })

  it.each([
    ['node drain', 'NODE'],
    ['node drain x', 'NODE must be a whole number'],
    ['node drain 0', 'NODE must be a whole number'],
    ['node drain 1 2', 'arguments'],
    ['node drian 1', 'drain'],
    ['range split 2 --encoding rot13', 'encoding'],
    ['range move 2 --to 4', '--from'],
    ['range move 2 --from 1 --to 4.5', '--to must be a whole number'],
    ['range transfer-leader 2', '--to'],
    ['range merge -1', 'CONFIG_INVALID'],
    ['range merge 2 --at-version 1.1', '--at-version'],
    ['operator cancel 7x', 'OPERATOR must be a whole number'],
    ['settings set', 'name=value'],
    ['range split', 'give --key'],
  ])('%s is refused, and nothing is sent', async (line, word) => {
    const { status, err } = await node.run(line.split(' '))
    expect(status).toBe(1)
    expect(err).toMatch(/^cordillera: CONFIG_INVALID: /)
    expect(err).toContain(word)
    expect(node.received).toEqual([])
  })

  it('prints the error of the node', async () => {
    node.answer = problem(409, 'CONFLICT')
    expect(await node.run(['range', 'merge', '2'])).toEqual({
      status: 1,
      out: '',
      err: 'cordillera: CONFLICT: the detail\n',
    })
  })
})

describe('range recover', () => {
  const loss = json({ ranges: [{ rangeId: 2, fingerprint: 'f', detail: 'three entries' }], gaps: 0 })
  const recover = (options: { stdin?: string; isTerminal?: boolean }, ...flags: readonly string[]) => {
    node.answer = inTurn(loss, json({ operator: operator({ kind: 'recover', state: 'done' }) }))
    return node.run(['range', 'recover', '2', ...flags], options)
  }
  const asked = 'GET /v1/admin/recovery?range=2'
  const confirmed = 'POST /v1/admin/ranges/2/recover {"acceptDataLoss":true,"fingerprint":"f"}'

  it('says what may be lost, and asks for the range id', async () => {
    const { status, err } = await recover({ isTerminal: true, stdin: '2\n' }, '--unsafe')
    expect(status).toBe(0)
    expect(err).toMatch(/^What may be lost: three entries\nType the range id \(2\) to accept the loss: /)
    expect(requests()).toEqual([asked, confirmed])
  })

  it.each(['', 'yes\n', '22\n', '\n'])('does nothing for the answer %j', async (stdin) => {
    const { status, err } = await recover({ isTerminal: true, stdin }, '--unsafe')
    expect([status, requests()]).toEqual([1, [asked]])
    expect(err).toContain('nothing was done')
  })

  it('skips the question with --yes, and requires --yes without a terminal', async () => {
    expect(await recover({}, '--unsafe', '--yes')).toMatchObject({
      status: 0,
      err: 'What may be lost: three entries\n',
    })
    expect((await recover({ stdin: '2\n' }, '--unsafe')).err).toContain('--yes')
    expect(requests()).toEqual([asked, confirmed, asked])
  })

  it('sends nothing without --unsafe, and prints other errors', async () => {
    expect((await recover({}, '--yes')).err).toContain('--unsafe')
    expect(node.received).toEqual([])
    node.answer = problem(404, 'NOT_FOUND')
    expect((await node.run(['range', 'recover', '2', '--unsafe', '--yes'])).err).toContain('NOT_FOUND')
    expect(node.received).toHaveLength(1)
  })

  it('does not report a node that is slow to answer as a refusal', async () => {
    node.answer = json({ ranges: [{ rangeId: 2, detail: 'no answer', undecided: true }], gaps: 0 })
    expect((await node.run(['range', 'recover', '2', '--unsafe', '--yes'])).err).toContain('UNAVAILABLE: no answer')
    expect((await node.run(['range', 'recover', '--all'])).out).toContain('Not known yet: no answer')
  })

  it('says why a range cannot be recovered', async () => {
    node.answer = json({ ranges: [{ rangeId: 2, detail: 'it has a leader' }], gaps: 0 })
    expect((await node.run(['range', 'recover', '2', '--unsafe', '--yes'])).err).toContain('CONFLICT: it has a leader')
    expect(requests()).toEqual([asked])
  })

  it.each([[[]], [['2', '--all']], [['--all', '--no-wait']]])('sends nothing for %j', async (flags) => {
    expect([(await node.run(['range', 'recover', '--unsafe', '--yes', ...flags])).status, requests()]).toEqual([1, []])
  })
})

describe('range recover --all', () => {
  const ids = (count: number) => Array.from({ length: count }, (_, i) => i + 1)
  const lost = (count: number, more: object[] = [], gaps = 0) =>
    json({ ranges: [...ids(count).map((rangeId) => ({ rangeId, fingerprint: 'f', detail: 'a loss' })), ...more], gaps })
  const ended = (count: number, state: string) =>
    json({ ranges: ids(count).map((rangeId) => ({ rangeId, state, detail: state })) })
  const all = ['range', 'recover', '--all']
  const listed = 'GET /v1/admin/recovery'

  it('says the warning once, after the ranges', async () => {
    const ranges = ids(2).map((rangeId) => ({ rangeId, fingerprint: 'f', detail: 'a loss' }))
    node.answer = json({ ranges, gaps: 0, warning: 'Beware.' })
    expect((await node.run(all)).out).toBe('a loss\na loss\nBeware.\nRanges without a majority: 2. Recoverable: 2.\n')
  })

  it('only lists without --unsafe', async () => {
    node.answer = lost(1, [{ rangeId: 9, detail: 'no replica' }])
    const out = 'a loss\nNot recoverable: no replica\nRanges without a majority: 2. Recoverable: 1.\n'
    expect(await node.run([...all, '--yes'])).toMatchObject({ status: 0, out })
    expect(requests()).toEqual([listed])
  })

  it.each([
    { isTerminal: true, stdin: 'yes\n' },
    { isTerminal: false, stdin: '2\n' },
  ])('does nothing for %j', async (input) => {
    node.answer = lost(2)
    expect((await node.run([...all, '--unsafe'], input)).err).toMatch(/^a loss\n.*nothing was done/s)
    expect(requests()).toEqual([listed])
  })

  it('asks for the number of ranges, and sends them a hundred at a time', async () => {
    node.answer = inTurn(lost(101), ended(100, 'done'), ended(1, 'done'))
    expect(await node.run([...all, '--unsafe'], { isTerminal: true, stdin: '101\n' })).toMatchObject({ status: 0 })
    const last = 'POST /v1/admin/recovery {"acceptDataLoss":true,"ranges":[{"rangeId":101,"fingerprint":"f"}]}'
    expect(requests()).toEqual([listed, expect.stringContaining('"rangeId":100,'), last])
  })

  it('stops after a request in which every range failed', async () => {
    node.answer = inTurn(lost(101), ended(100, 'failed'))
    expect([(await node.run([...all, '--unsafe', '--yes'])).status, requests().length]).toEqual([1, 2])
  })

  it.each([
    [0, lost(1), 'done'],
    [1, lost(1), 'running'],
    [1, lost(1, [{ rangeId: 9, detail: 'no replica' }]), 'done'],
    [1, lost(1, [], 1), 'done'],
  ])('succeeds only if no keys are left without a majority (%#)', async (status, list, state) => {
    node.answer = inTurn(list, ended(1, state))
    expect(await node.run([...all, '--unsafe', '--yes'])).toMatchObject({ status, out: expect.stringContaining(state) })
  })
})

describe('settings', () => {
  const values = { placementEnabled: true, replicas: 3, balanceTolerance: 0.05 }
  const properties = {
    placementEnabled: { type: 'boolean', description: 'splits and moves' },
    replicas: { type: 'integer', minimum: 1, maximum: 9, description: 'how many' },
    balanceTolerance: { type: 'number', minimum: 0, maximum: 1 },
    leadersIn: { type: 'string' },
    rangeSplitBytes: { type: 'integer', minimum: 65_536, maximum: 2 ** 34 },
    watchHistoryMs: { type: 'integer', minimum: 1_000, maximum: 604_800_000 },
  }
  beforeEach(() => {
    node.answer = (res, req) =>
      req.url === '/v1/openapi.json'
        ? json({ components: { schemas: { ClusterSettings: { properties } } } })(res, req)
        : json(req.url === '/v1/admin/settings/chosen' ? { replicas: 3 } : values)(res, req)
  })

  it('show prints bounds and meanings, or the body', async () => {
    const { out } = await node.run(['settings', 'show'])
    expect(Buffer.from(out, 'latin1').toString('utf8')).toMatch(/\nreplicas +3 +chosen +1 … 9 +how many\n/)
    expect(out).toMatch(/\nplacementEnabled +true +default +true, false +splits and moves\n/)
    expect((await node.run(['settings', 'show', '-o', 'json'])).out).toBe(`${JSON.stringify(values)}\n`)
  })

  it.each(['zone=a zone=b', ''])('set sends the text "%s" as it is', async (leadersIn) => {
    await node.run(['settings', 'set', `leadersIn=${leadersIn}`])
    expect(requests()).toContain(`PUT /v1/admin/settings ${JSON.stringify({ leadersIn })}`)
  })

  it('get shows the named settings, and refuses an unknown one', async () => {
    expect((await node.run(['settings', 'get', 'replicas'])).out).toMatch(/^SETTING.*\nreplicas +3 .*\n$/)
    expect((await node.run(['settings', 'get', 'replicas', '--json'])).out).toBe('{"replicas":3}\n')
    expect((await node.run(['settings', 'get', 'replica'])).err).toContain('did you mean replicas?')
  })

  it('show --chosen leaves out the defaults', async () => {
    expect((await node.run(['settings', 'show', '--chosen', '-o', 'json'])).out).toBe('{"replicas":3}\n')
  })

  it('reset sends null for each name, and refuses an unknown one', async () => {
    await node.run(['settings', 'reset', 'replicas', 'leadersIn', '--force'])
    expect(requests()).toContain('PUT /v1/admin/settings?force=true {"replicas":null,"leadersIn":null}')
    expect((await node.run(['settings', 'reset', 'replica'])).err).toContain('did you mean replicas?')
  })

  it('set sends all changes in one request', async () => {
    const set = ['settings', 'set', 'placementEnabled=false', 'replicas=5', 'balanceTolerance=0.1']
    expect((await node.run(set)).out).toContain('SETTING')
    const body = { placementEnabled: false, replicas: 5, balanceTolerance: 0.1 }
    expect(requests()).toContain(`PUT /v1/admin/settings ${JSON.stringify(body)}`)
  })

  it('set takes units, percentages and any letter case', async () => {
    const pairs = ['placementEnabled=True', 'balanceTolerance=20%', 'rangeSplitBytes=100 MB', 'watchHistoryMs=1h30m']
    await node.run(['settings', 'set', ...pairs])
    const body = { placementEnabled: true, balanceTolerance: 0.2, rangeSplitBytes: 1e8, watchHistoryMs: 5_400_000 }
    expect(requests()).toContain(`PUT /v1/admin/settings ${JSON.stringify(body)}`)
  })

  it.each([
    ['replica=5', 'did you mean replicas?'],
    ['xyz=5', 'settings show'],
    ['__proto__=5', 'settings show'],
    ['replicas', 'name=value'],
    ['replicas=five', 'replicas must be a whole number from 1 to 9'],
    ['replicas=64MiB', 'replicas must be a whole number from 1 to 9'],
    ['replicas=', 'replicas must be a whole number from 1 to 9'],
    ['placementEnabled=2', 'true or false'],
    ['rangeSplitBytes=100', 'rangeSplitBytes must be a size from 64KiB to 16GiB, not "100"'],
    ['rangeSplitBytes=5 MiB', 'put it in quotes'],
    ['replicas=3 replicas=5', 'twice'],
  ])('set %s is refused', async (pairs, word) => {
    const { status, err } = await node.run(['settings', 'set', ...pairs.split(' ')])
    expect(status).toBe(1)
    expect(err).toContain(word)
    expect(requests()).toEqual(['GET /v1/openapi.json'].slice(0, node.received.length))
  })
})

it('a list that lacks ranges says so, and a scrub of it fails', async () => {
  node.answer = json({ ranges: [], incomplete: true })
  expect((await node.run(['range', 'ls'])).err).toContain('Some ranges are missing')
  expect(await node.run(['scrub'])).toMatchObject({ status: 1, err: expect.stringContaining('UNAVAILABLE') })
})
