import type {
  ClusterSettings,
  ConfirmedRange,
  LostRanges,
  OperatorInfo,
  OperatorRequest,
  RangeExplanation,
  RangeHashes,
  RecoveryOutcome,
  SettingsPatch,
} from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import { DEFAULT_SETTINGS } from '@cordillera/ranges'
import type { ServedPlacement } from '../served-node.js'

/** Records requests. Its operators run until a test calls {@link end}. */
export class FakePlacement implements ServedPlacement {
  readonly requests: OperatorRequest[] = []
  readonly waits: number[] = []
  list: OperatorInfo[] = []
  /** The initial state of new operators. */
  next: Pick<OperatorInfo, 'state' | 'error' | 'result' | 'goal'> = { state: 'running' }
  startFailure: Error | undefined
  waitFailure: Error | undefined
  current: ClusterSettings = { ...DEFAULT_SETTINGS }
  chosen: Partial<ClusterSettings> = {}
  readonly #waiting = new Set<() => void>()
  readonly #rangeIds: () => number[]

  constructor(rangeIds: () => number[]) {
    this.#rangeIds = rangeIds
  }

  async operators(): Promise<OperatorInfo[]> {
    return [...this.list]
  }

  async stopObstacle(): Promise<string | undefined> {
    return undefined
  }

  async takeStopPermit(): Promise<string | undefined> {
    return undefined
  }

  async settings(): Promise<ClusterSettings> {
    return this.current
  }

  async startOperator(request: OperatorRequest): Promise<OperatorInfo> {
    if (this.startFailure !== undefined) throw this.startFailure
    this.requests.push(request)
    const rangeId = 'rangeId' in request ? request.rangeId : null
    const nodeIds = request.kind === 'change-replicas' ? [request.add, request.remove] : [nodeOf(request)]
    this.#check(rangeId, nodeIds)
    const same = (one: OperatorInfo): boolean =>
      one.state === 'running' && one.kind === request.kind && one.rangeId === rangeId && one.nodeId === nodeOf(request)
    return this.list.find(same) ?? this.#add(request.kind, rangeId, nodeOf(request) ?? null)
  }

  async recoverRange(rangeId: number, acceptDataLoss: boolean): Promise<OperatorInfo> {
    this.#check(rangeId, [])
    if (acceptDataLoss) return this.#add('recover', rangeId, null)
    throw new CordilleraError('BAD_REQUEST', { detail: 'the last 3 entries of node 2 may be lost' })
  }

  async assessRanges(rangeIds: readonly number[]): Promise<LostRanges> {
    return { ranges: rangeIds.map((rangeId) => ({ rangeId, fingerprint: '5-1-2-9', detail: 'some writes' })), gaps: 0 }
  }

  async recoverRanges(ranges: readonly ConfirmedRange[]): Promise<RecoveryOutcome[]> {
    return ranges.map(({ rangeId }) => ({ rangeId, state: this.#add('recover', rangeId, null).state, detail: 'begun' }))
  }

  find(operatorId: number): OperatorInfo {
    const found = this.list.find((one) => one.operatorId === operatorId)
    if (found === undefined) throw new CordilleraError('NOT_FOUND', { detail: `there is no operator ${operatorId}` })
    return found
  }

  async awaitOperator(operatorId: number, timeoutMs: number): Promise<OperatorInfo> {
    this.waits.push(timeoutMs)
    if (this.waitFailure !== undefined) throw this.waitFailure
    if (this.find(operatorId).state === 'running' && timeoutMs > 0) {
      await new Promise<void>((resolve) => {
        this.#waiting.add(resolve)
        setTimeout(resolve, timeoutMs).unref()
      })
    }
    return this.find(operatorId)
  }

  get waitingCount(): number {
    return this.#waiting.size
  }

  end(operatorId: number, change: Partial<OperatorInfo>): OperatorInfo {
    const ended = { ...this.find(operatorId), endedAt: '2026-01-01T00:00:05.000Z', ...change }
    this.list = this.list.map((one) => (one.operatorId === operatorId ? ended : one))
    for (const resolve of this.#waiting) resolve()
    this.#waiting.clear()
    return ended
  }

  async cancelOperator(operatorId: number): Promise<OperatorInfo> {
    if (this.find(operatorId).state === 'cancelled') return this.find(operatorId)
    if (this.find(operatorId).state !== 'running') throw new CordilleraError('CONFLICT', { detail: 'it has ended' })
    return this.end(operatorId, { state: 'cancelled' })
  }

  async explain(rangeId: number): Promise<RangeExplanation> {
    this.#check(rangeId, [])
    const at = '2026-01-01T00:00:00.000Z'
    return {
      rangeId,
      decisions: [{ at, kind: 'merge', verdict: 'no', code: 'warm', detail: 'it has 12 writes a second' }],
    }
  }

  async chosenSettings(): Promise<Partial<ClusterSettings>> {
    return this.chosen
  }

  async setSettings(patch: SettingsPatch): Promise<ClusterSettings> {
    const chosen = Object.fromEntries(
      Object.entries({ ...this.chosen, ...patch }).filter(([, value]) => value !== null),
    )
    const merged = { ...DEFAULT_SETTINGS, ...chosen }
    if (merged.rangeMergeBytes * 2 > merged.rangeSplitBytes) {
      throw new CordilleraError('BAD_REQUEST', { detail: 'rangeMergeBytes must be at most half of rangeSplitBytes' })
    }
    this.chosen = chosen
    this.current = merged
    return merged
  }

  async hashes(rangeId: number | undefined): Promise<RangeHashes[]> {
    if (rangeId !== undefined) this.#check(rangeId, [])
    return this.#rangeIds()
      .filter((id) => rangeId === undefined || id === rangeId)
      .map((id) => ({
        rangeId: id,
        index: 9,
        replicas: [{ nodeId: 1, appliedIndex: 9, hash: id === 1 ? null : 'c0ffee' }],
      }))
  }

  #check(rangeId: number | null, nodeIds: readonly (number | undefined)[]): void {
    if (rangeId !== null && !this.#rangeIds().includes(rangeId)) {
      throw new CordilleraError('NOT_FOUND', { detail: `there is no range ${rangeId}` })
    }
    for (const nodeId of nodeIds) {
      if (nodeId === undefined || nodeId <= 2) continue
      throw new CordilleraError('NOT_FOUND', { detail: `there is no node ${nodeId}` })
    }
  }

  #add(kind: OperatorInfo['kind'], rangeId: number | null, nodeId: number | null): OperatorInfo {
    const operator: OperatorInfo = {
      operatorId: this.list.length + 1,
      kind,
      rangeId,
      nodeId,
      reason: 'asked for',
      step: 'begins',
      startedAt: '2026-01-01T00:00:00.000Z',
      deadline: '2026-01-01T00:10:00.000Z',
      endedAt: this.next.state === 'running' ? null : '2026-01-01T00:00:01.000Z',
      ...this.next,
    }
    this.list = [operator, ...this.list]
    return operator
  }
}

function nodeOf(request: OperatorRequest): number | undefined {
  return 'nodeId' in request ? request.nodeId : undefined
}
