import { expect, it } from 'vitest'
import { SnapshotProgressLookup } from './snapshot-progress-lookup.js'

const LEADER = 1
const SILENT = 2
const RECEIVER = 4

interface Sample {
  readonly leader?: number
  readonly state?: string
  /** The type of the receiver's replica, once the range has one. */
  readonly type?: string
  readonly bytesSent?: number
  readonly matchIndex?: number
}

/** Lists one move for each sample. The ids of the range and the operator are the sample's index. */
async function list(samples: readonly Sample[]) {
  const asked: number[] = []
  let answer: (request: unknown) => unknown
  const rpc = {
    handle: (_: unknown, handler: typeof answer) => (answer = handler),
    async tryCall(node: number, _: unknown, request: unknown) {
      asked.push(node)
      return node === SILENT ? undefined : answer(request)
    },
  }
  const ranges = samples.map(({ leader = LEADER, type, bytesSent, matchIndex }, rangeId) => ({
    descriptor: { rangeId, replicas: type === undefined ? [] : [{ nodeId: RECEIVER, replicaId: 9, type }] },
    core: { role: 'leader', progressOf: () => ({ matchIndex }) },
    ...{ leader, bytesSent, bytes: 900, unflushedBytes: 100 },
  }))
  const replicas = {
    replica: (rangeId: number) => ranges[rangeId],
    snapshotBytesSent: (range: Sample) => range.bytesSent,
  }
  const records = samples.map(({ state = 'running' }, rangeId) => {
    const task = { kind: 'change-replicas', rangeId, add: RECEIVER, from: 3 }
    return { operatorId: rangeId, state, task, startedAtMs: 0 }
  })
  const active = { operators: { list: () => records }, reportedRanges: () => ranges }
  return { copies: await new SnapshotProgressLookup({ rpc, replicas } as never).list(active as never), asked }
}

it('each running copy has the progress that its leader reports, from one call to each leader', async () => {
  const { copies, asked } = await list([
    { type: 'learner', bytesSent: 250 },
    { leader: SILENT },
    {},
    { type: 'learner', bytesSent: 0 },
    { type: 'learner', matchIndex: 7 },
    { type: 'incoming' },
  ])
  expect(copies[0]).toMatchObject({ from: 3, to: RECEIVER, bytes: 1_000, bytesSent: 250 })
  expect(copies.map(({ stage }) => stage)).toEqual([
    'sending',
    'unknown',
    'waiting',
    'waiting',
    'finishing',
    'finishing',
  ])
  expect(asked).toEqual([LEADER, SILENT])
})

it('asks nobody while no copy runs', async () => {
  expect(await list([{ state: 'done' }, { state: 'failed' }])).toEqual({ copies: [], asked: [] })
})
