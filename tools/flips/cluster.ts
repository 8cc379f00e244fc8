import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { OperatorRequest, RangeHashes } from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import type { BootstrapConfig } from '@cordillera/node'
import { type Cordillera, connect } from 'cordillera'
import { InProcessNode } from './in-process-node.ts'
import { BATCHES } from './model.ts'
import { writeTable } from './tables.ts'
import { BitFlipTrial, type TrialJob } from './trial.ts'

/**
 * Flips a bit under one of four nodes, the *victim*. The first three nodes hold the range with the
 * data, and the fourth is the target of a move.
 */

const RANGE_ID = 2
const WAIT_MS = 60_000
const POLL_MS = 50

type Roles = { trial: BitFlipTrial } & Record<'victim' | 'witness' | 'leaving' | 'spare', InProcessNode>

const directoryOf = (root: string, index: number) => join(root, `node-${index + 1}`)

/** Repeats `check` after errors too, unless they come from a defect. */
async function until(what: string, check: () => Promise<unknown>) {
  let cause: unknown
  for (const deadlineMs = performance.now() + WAIT_MS; performance.now() < deadlineMs; await pause(POLL_MS)) {
    try {
      if (await check()) return
    } catch (error) {
      if (!(error instanceof CordilleraError) || error.code === 'INTERNAL') throw error
      cause = error
    }
  }
  throw new Error(`timed out waiting until ${what}`, { cause })
}

async function withCluster(
  root: string,
  ports: number[],
  start: (members: InProcessNode[]) => Promise<void>,
  use: (members: InProcessNode[], db: Cordillera) => Promise<void>,
) {
  const members = ports.map((port, index) => new InProcessNode(directoryOf(root, index), port))
  try {
    await start(members)
    await until('all nodes are ready', async () => members.every(({ node }) => node.whyUnready(true) === undefined))
    const db = connect(members.map(({ peer }) => peer))
    await db.open()
    await use(members, db).finally(() => db.close())
  } finally {
    await Promise.all(members.map((member) => member.stop()))
  }
}

async function bootstrap([first, second, third, spare]: InProcessNode[]) {
  const init: BootstrapConfig = { kind: 'init', nodes: 3, ranges: 1, evidence: 'none', listenMs: 0, addresses: [] }
  const joining: BootstrapConfig = { kind: 'join', addresses: [first!.peer] }
  await Promise.all([first!.start(init), second!.start(joining), third!.start(joining)])
  await until('placement is off', () => first!.node.placement.setSettings({ placementEnabled: false }))
  await spare!.start(joining)
}

/** Each copy runs on other ports, so every node is told all addresses. */
async function restart(members: InProcessNode[]) {
  await Promise.all(members.map((member) => member.start({ kind: 'join', addresses: members.map(({ peer }) => peer) })))
}

export async function prepareCluster(root: string, { ports }: { ports: number[] }): Promise<undefined> {
  for (const [i, batch] of BATCHES.entries()) {
    await withCluster(root, ports, i === 0 ? bootstrap : restart, async ([first], db) => {
      await db.batch(batch)
      // A scrub makes every replica apply the batch.
      await until('the replicas agree', async () => areThreeAlike(await scrub(first!)))
    })
    for (const index of ports.keys()) await writeTable(directoryOf(root, index), true)
  }
}

export async function flipInCluster({ prepared, scratch, random, report, ports }: TrialJob) {
  const victimIndex = random.below(3)
  const isLeader = random.below(4) > 0
  const trial = new BitFlipTrial({
    random,
    intact: directoryOf(prepared, victimIndex),
    scratch,
    report,
    hasPeers: true,
  })
  const root = join(scratch, 'cluster')
  cpSync(prepared, root, { recursive: true })
  await withCluster(root, ports, restart, async (members, db) => {
    const victim = members[victimIndex]!
    const others = members.filter((member) => member !== victim)
    const [witness, leaving, spare] = [others[0]!, others[1]!, others[2]!]
    const roles = { trial, victim, witness, leaving, spare }
    const { nodeId } = isLeader ? victim : witness
    await until('the leadership has moved', () =>
      operate(witness, { kind: 'transfer-leader', rangeId: RANGE_ID, nodeId }),
    )
    await trial.flipIn(victim.directory)
    try {
      await trial.runShuffled([
        () => trial.get(db),
        () => trial.scanAll(db),
        () => trial.scanParts(db),
        () => count(roles),
        () => trial.clear(db),
        () => trial.backUp(db),
        () => move(roles),
        () => until('a scrub has ended', () => compareReplicas(roles)),
      ])
      await until('three replicas agree', async () => areThreeAlike(await compareReplicas(roles)))
      await trial.checkRepaired(db)
    } catch (error) {
      const { message, cause } = error as Error
      trial.fail(`${message}${cause instanceof Error ? `: ${cause.message}` : ''}`)
    }
    for (const member of [witness, leaving, spare]) expectUnharmed(trial, member)
    // If a compaction has met the damage, an idle node learns of that only from its last flush.
    await victim.stop().catch((error: CordilleraError) => victim.failures.push(error))
    for (const failure of victim.failures) trial.onStopped(failure)
    if (victim.damageEvents.length > 0) trial.outcome.noticed.push(victim.damageEvents[0]!.event)
  })
  return trial.outcome
}

/** Resolves to true if the operator has succeeded. */
async function operate({ node: { placement } }: InProcessNode, request: OperatorRequest) {
  const { operatorId } = await placement.startOperator(request)
  const { state, error } = await placement.awaitOperator(operatorId, WAIT_MS)
  if (error?.code === 'INTERNAL') throw new Error(`${request.kind} failed with INTERNAL: ${error.detail}`)
  return state === 'done'
}

/** Resolves to the hash of each voter, or null for one that cannot read its data. */
async function scrub({ node }: InProcessNode) {
  return (await node.placement.hashes(RANGE_ID))[0]!.replicas
}

function areThreeAlike(voters: RangeHashes['replicas']) {
  return voters.length === 3 && voters.every(({ hash }) => hash !== null && hash === voters[0]!.hash)
}

/** Only the etcd API counts keys, and it calls the router like this. */
async function count({ trial, witness }: Roles) {
  const span = trial.drawSpan()
  const plan = { start: `default\0${span.gte}`, end: `default\0${span.lt}`, at: 0 }
  const deadlineMs = witness.clock.now() + WAIT_MS
  const counted = await trial.attempt('count', () => witness.node.router.count(plan, () => deadlineMs))
  if (counted !== undefined && !trial.model.isRightCount(span, counted.result))
    trial.onWrongRead('count', span, `${counted.result} keys`)
}

/**
 * Moves a healthy replica. If the new one were a copy of the damage, it would outvote the other.
 */
async function move(roles: Roles) {
  const { witness, leaving, spare } = roles
  const change: OperatorRequest = {
    kind: 'change-replicas',
    rangeId: RANGE_ID,
    add: spare.nodeId,
    remove: leaving.nodeId,
  }
  // A repair may itself put a replica on the spare node.
  const hasArrived = async () => (await compareReplicas(roles)).some(({ nodeId }) => nodeId === spare.nodeId)
  await until('the spare node has a replica', async () => {
    await operate(witness, change).catch((error: CordilleraError) => {
      if (error.code !== 'CONFLICT') throw error
    })
    return hasArrived()
  })
}

/** Scrubs the range, and fails the trial if healthy nodes differ. */
async function compareReplicas({ trial, victim, witness }: Roles) {
  const voters = await scrub(witness)
  const healthy = voters.filter(({ nodeId, hash }) => nodeId !== victim.nodeId && hash !== null)
  if (new Set(healthy.map(({ hash }) => hash)).size > 1) trial.fail('the replicas of healthy nodes differ')
  return voters
}

function expectUnharmed(trial: BitFlipTrial, { nodeId, failures, damageEvents }: InProcessNode) {
  for (const { message } of failures) trial.fail(`the healthy node ${nodeId} stopped: ${message}`)
  for (const event of damageEvents) trial.fail(`the healthy node ${nodeId} logged ${JSON.stringify(event)}`)
}
