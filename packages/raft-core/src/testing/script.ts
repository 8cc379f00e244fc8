import { type ReplicaId, SeededRandom } from '@cordillera/base'
import type { ConfChangeStep, Configuration } from '../configuration.js'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '../entry.js'
import type { Message } from '../message.js'
import type { HardState, Ready } from '../ready.js'
import { CrashableLog } from './crashable-log.js'
import { payloadOf } from './invariants.js'
import { VirtualCluster } from './virtual-cluster.js'
import type { Limits, VirtualReplica, VirtualSnapshot } from './virtual-replica.js'

/**
 * Runs the commands listed in testdata/README.md against a {@link VirtualCluster}. Nothing happens
 * by itself: messages wait for `deliver`, and writes wait for `sync`.
 */
export class Script {
  #cluster: VirtualCluster | undefined
  readonly #logs = new Map<ReplicaId, CrashableLog>()
  readonly #lines: string[] = []

  /** Runs one command and returns its output. */
  run(line: string): string {
    const [command, ...args] = line.trim().split(/\s+/)
    const run = commands[command!]
    if (run === undefined) throw new Error(`unknown command ${command}`)
    this.#lines.length = 0
    run(this, parse(args))
    return this.#lines.map((text) => `${text}\n`).join('')
  }

  get cluster(): VirtualCluster {
    if (this.#cluster === undefined) throw new Error('a script must begin with `cluster`')
    return this.#cluster
  }

  print(line: string): void {
    this.#lines.push(line)
  }

  /** Sets the initial log of a replica. Call before creating the cluster. */
  prepare(id: ReplicaId, terms: readonly number[], term: number, commitIndex: number): void {
    const entries = terms.map((each, at): Entry => {
      return sealEntry(each, at + 1, EntryType.command, Buffer.alloc(ENTRY_HEADER_BYTES + 1, String(each)))
    })
    this.#logs.set(id, CrashableLog.of(entries, { term, vote: 0, commitIndex }))
  }

  createCluster(configuration: Configuration, empty: readonly ReplicaId[], limits: Partial<Limits>): void {
    const random = new SeededRandom(1)
    this.#cluster = new VirtualCluster({ limits, configuration, empty, random, logs: this.#logs })
  }

  printReady(replica: VirtualReplica, ready: Ready): void {
    const parts: string[] = []
    const { roleChange, entries, hardState, committed, snapshots, load } = ready
    if (roleChange !== undefined) {
      parts.push(`${roleChange.role} of term ${roleChange.term}, leader ${roleChange.leader || 'unknown'}`)
    }
    if (entries.length > 0) parts.push(`appends ${entriesText(entries)}`)
    if (hardState !== undefined) parts.push(hardStateText(hardState))
    if (committed.length > 0) parts.push(`applies ${entriesText(committed)}`)
    for (const to of snapshots) parts.push(`sends a snapshot to ${to}`)
    if (load !== undefined) parts.push(`loads ${load.from}..${load.to}`)
    for (const part of parts) this.print(`${replica.id}: ${part}`)
    for (const message of ready.messages) this.print(`  ${messageText(message)}`)
    for (const message of ready.messagesAfterSync) this.print(`  after sync: ${messageText(message)}`)
  }
}

interface Args {
  readonly ids: readonly ReplicaId[]
  readonly words: readonly string[]
  readonly named: Readonly<Record<string, string>>
}

function parse(args: readonly string[]): Args {
  const named: Record<string, string> = {}
  const words = args.filter((arg) => {
    const at = arg.indexOf('=')
    if (at > 0) named[arg.slice(0, at)] = arg.slice(at + 1)
    return at <= 0
  })
  return { words, named, ids: words.map(Number) }
}

type Command = (script: Script, args: Args) => void

/** Runs on each named replica, or on `all` running ones. */
function onEach(run: (script: Script, replica: VirtualReplica, args: Args) => void): Command {
  return (script, args) => {
    const { cluster } = script
    const targets = args.words[0] === 'all' ? cluster.running : args.ids.map((id) => cluster.replica(id))
    for (const replica of targets) cluster.step(replica, () => run(script, replica, args))
  }
}

/** Runs on the replica named by the first argument. */
function onOne(run: (script: Script, replica: VirtualReplica, args: Args) => void): Command {
  return (script, args) => {
    const replica = script.cluster.replica(args.ids[0]!)
    script.cluster.step(replica, () => run(script, replica, args))
  }
}

/** The oldest `count=` in-flight messages that match `from=`, `to=` and `kind=`. */
function matching({ cluster }: Script, { named }: Args): Message[] {
  const { from, to, kind, count } = named
  const found = cluster.network.filter(
    (message) =>
      (from === undefined || message.from === Number(from)) &&
      (to === undefined || message.to === Number(to)) &&
      (kind === undefined || message.kind === kind),
  )
  return found.slice(0, count === undefined ? found.length : Number(count))
}

const limitNames: Readonly<Record<string, keyof Limits>> = {
  election: 'electionTimeoutTicks',
  heartbeat: 'heartbeatIntervalTicks',
  'inflight-messages': 'inflightMessagesMax',
  'inflight-bytes': 'inflightBytesMax',
  'append-bytes': 'appendBytesMax',
  'committed-bytes': 'committedBytesMax',
  'uncommitted-bytes': 'uncommittedBytesMax',
  'unwritten-commits': 'unwrittenCommitsMax',
}

const commands: Readonly<Record<string, Command>> = {
  log: (script, { ids, named }) => {
    const terms = (named.terms ?? '').split(',').filter(Boolean).map(Number)
    script.prepare(ids[0]!, terms, Number(named.term ?? terms.at(-1) ?? 0), Number(named.commit ?? 0))
  },
  cluster: (script, { ids, named }) => {
    const { outgoing, learners, empty, ...rest } = named
    const limits: Partial<Limits> = {}
    for (const [name, value] of Object.entries(rest)) limits[limitNames[name]!] = Number(value)
    script.createCluster({ voters: ids, outgoing: idsOf(outgoing), learners: idsOf(learners) }, idsOf(empty), limits)
  },
  status: (script) => {
    for (const replica of script.cluster.replicas) script.print(statusText(replica))
  },
  progress: onOne((script, { id, group }) => {
    for (const peer of script.cluster.replicas) {
      const view = group.progressOf(peer.id)
      if (view === undefined) continue
      script.print(`${id} of ${peer.id}: ${view.state} match=${view.matchIndex} next=${view.nextIndex}`)
    }
  }),
  refusals: (script) => {
    for (const [id, count] of script.cluster.refusals) script.print(`${id}: ${count} refused`)
  },
  network: (script) => {
    for (const message of script.cluster.network) script.print(messageText(message))
    for (const snapshot of script.cluster.snapshots) script.print(snapshotText(snapshot))
  },
  tick: onEach((_script, { group }, { named }) => {
    for (let i = 0; i < Number(named.count ?? 1); i++) group.tick()
  }),
  campaign: onEach((_script, { group }) => group.campaign()),
  propose: onOne((script, replica, { words }) => {
    for (const word of words.slice(1)) {
      const result = script.cluster.propose(replica, word)
      if (result.kind === 'proposed') script.print(`${replica.id}: ${word} proposed at ${result.index}/${result.term}`)
      else script.print(`${replica.id}: ${word} refused, ${result.reason}, leader ${result.leader || 'unknown'}`)
    }
  }),
  change: onOne((script, replica, { words }) => {
    const steps = words.slice(1).map((word): ConfChangeStep => {
      const [kind, id] = word.split(':')
      return { kind: kind as ConfChangeStep['kind'], replicaId: Number(id) }
    })
    const result = script.cluster.proposeChange(replica, steps)
    if (result.kind === 'proposed') script.print(`${replica.id}: change proposed at ${result.index}/${result.term}`)
    else script.print(`${replica.id}: change refused, ${result.reason}, leader ${result.leader || 'unknown'}`)
  }),
  configuration: onEach((script, { id, group }) => script.print(`${id}: ${configurationText(group.configuration)}`)),
  snapshot: (script, { words, named }) => {
    if (words[0] === 'again') {
      const [from, to] = words[1]!.split('>').map(Number)
      const snapshot = script.cluster.replica(from!).snapshotFor(to!, Number(named.at))
      script.cluster.snapshots.push(snapshot)
      return
    }
    const position = script.cluster.snapshots.findIndex(({ from, to }) => `${from}>${to}` === words.at(-1))
    if (position < 0) throw new Error('no such snapshot')
    const { to } = script.cluster.snapshots[position]!
    if (words[0] === 'lost') script.cluster.loseSnapshot(position)
    else if (!script.cluster.deliverSnapshot(position)) script.print(`${to}: snapshot refused`)
  },
  install: onEach((script, replica) => {
    replica.finishRestore()
    script.print(`${replica.id}: installed a snapshot at ${replica.restoredIndex}`)
  }),
  read: onEach((script, replica) => {
    const read = script.cluster.read(replica)
    for (const peer of script.cluster.running) script.cluster.answerReads(peer)
    if (read === undefined) script.print(`${replica.id}: no read index`)
    else script.print(`${replica.id}: read at ${read.index} ${read.isConfirmed ? 'confirmed' : 'not confirmed'}`)
  }),
  transfer: onOne((script, { id, group }, { ids }) => {
    script.print(`${id}: transfer to ${ids[1]} ${group.transferLeadership(ids[1]!)}`)
  }),
  ready: onEach((script, replica) => {
    if (!replica.group.hasReady()) script.print(`${replica.id}: nothing ready`)
    else script.printReady(replica, script.cluster.take(replica))
  }),
  sync: (script, { ids, words, named }) => {
    const targets = words[0] === 'all' ? script.cluster.running : ids.map((id) => script.cluster.replica(id))
    for (const replica of targets) {
      const count = Number(named.count ?? replica.unsyncedCount)
      for (let i = 0; i < count; i++) script.cluster.sync(replica)
      script.print(`${replica.id}: durable to ${replica.group.durableIndex}, commit ${replica.group.commitIndex}`)
    }
  },
  deliver: (script, args) => {
    for (const message of matching(script, args)) {
      script.print(messageText(message))
      script.cluster.deliver(script.cluster.network.indexOf(message))
    }
  },
  drop: (script, args) => {
    for (const message of matching(script, args)) {
      script.print(`lost: ${messageText(message)}`)
      script.cluster.network.splice(script.cluster.network.indexOf(message), 1)
    }
  },
  unsent: (script, args) => {
    const { network } = script.cluster
    const messages = network.splice(network.length - matching(script, args).length)
    for (const message of messages) script.print(`unsent: ${messageText(message)}`)
    const [first] = messages
    if (first?.kind === 'append-request') script.cluster.replica(first.from).group.onAppendUnsent(first)
  },
  duplicate: (script, args) => {
    for (const message of matching(script, args)) script.cluster.network.push(message)
  },
  settle: (script, { ids, named }) => {
    const onReady = (replica: VirtualReplica, ready: Ready) => script.printReady(replica, ready)
    script.cluster.settle(named.quiet === undefined ? onReady : undefined, ids.length > 0 ? ids : undefined)
  },
  cut: ({ cluster }, { words }) => {
    for (const word of words) {
      const links = word.includes('>')
        ? [word]
        : cluster.replicas.flatMap(({ id }) => [`${word}>${id}`, `${id}>${word}`])
      for (const link of links) cluster.cutLinks.add(link)
    }
  },
  heal: ({ cluster }) => cluster.cutLinks.clear(),
  crash: ({ cluster }, { ids }) => {
    for (const id of ids) cluster.crash(cluster.replica(id))
  },
  restart: ({ cluster }, { ids }) => {
    for (const id of ids) cluster.replica(id).restart()
  },
  flush: onEach((_script, replica) => {
    replica.flushedIndex = replica.applied.length
  }),
  evict: onEach((_script, replica) => {
    replica.log.evictedIndex = replica.log.lastIndex
  }),
  loaded: onEach((_script, replica) => replica.finishLoad()),
  compact: onOne((_script, replica, { words }) => replica.log.compactTo(Number(words[1]))),
  quiesce: onOne((script, { id, group }, { ids }) => {
    if (group.canQuiesce((peer) => !ids.includes(peer))) group.quiesce()
    else script.print(`${id}: cannot quiesce`)
  }),
  wake: onEach((_script, { group }) => group.wake()),
  'leader-unreachable': onEach((_script, { group }) => group.onLeaderUnreachable()),
  'peer-unreachable': onOne((_script, { group }, { ids }) => group.onPeerUnreachable(ids[1]!)),
}

function idsOf(list: string | undefined): ReplicaId[] {
  return list === undefined ? [] : list.split(',').map(Number)
}

function configurationText({ voters, outgoing, learners }: Configuration): string {
  const leaving = outgoing.length > 0 ? `, leaving [${outgoing.join(' ')}]` : ''
  return `voters [${voters.join(' ')}]${leaving}${learners.length > 0 ? `, learners [${learners.join(' ')}]` : ''}`
}

function snapshotText({ from, to, applied, configuration }: VirtualSnapshot): string {
  return `${from}>${to} snapshot at ${applied.length}, ${configurationText(configuration)}`
}

function statusText(replica: VirtualReplica): string {
  if (replica.isEmpty) return `${replica.id}: empty`
  const { id, group, log, isUp } = replica
  if (!isUp) return `${id}: down`
  const terms: number[] = []
  for (let index = log.compactedIndex + 1; index <= log.lastIndex; index++) terms.push(log.termAt(index)!)
  const extras = group.quiescent ? ', quiescent' : ''
  return (
    `${id}: ${group.role} of term ${group.term}, leader ${group.leader || 'unknown'}, ` +
    `commit ${group.commitIndex}, applied ${group.appliedIndex}, terms [${terms.join(' ')}]${extras}`
  )
}

function entriesText(entries: readonly Entry[]): string {
  const each = entries.map((entry) => `${entry.index}/${entry.term}${payloadOf(entry) && `:${payloadOf(entry)}`}`)
  return `[${each.join(' ')}]`
}

function hardStateText({ term, vote, commitIndex }: HardState): string {
  return `writes term=${term} vote=${vote || 'none'} commit=${commitIndex}`
}

function messageText(message: Message): string {
  return `${message.from}>${message.to} ${message.kind} term=${message.term}${detailText(message)}`
}

function detailText(message: Message): string {
  switch (message.kind) {
    case 'vote-request':
      return `${message.pre ? ' pre' : ''} last=${message.lastIndex}/${message.lastTerm}${message.transfer ? ' transfer' : ''}`
    case 'vote-reply':
      return `${message.pre ? ' pre' : ''} ${message.granted ? 'granted' : `refused, knows ${message.commitIndex}/${message.commitTerm}`}`
    case 'append-request':
      return ` after=${message.prevIndex}/${message.prevTerm} commit=${message.commitIndex} ${entriesText(message.entries)}`
    case 'append-reply':
      if (message.accepted) return ` accepted to ${message.index}`
      return ` rejected ${message.index} hint=${message.hintIndex}/${message.hintTerm}`
    case 'heartbeat':
      return ` commit=${message.commitIndex}${message.quiesce ? ' quiesce' : ''}`
    case 'heartbeat-reply':
      return ''
    case 'timeout-now':
    case 'snapshot-request':
      return ''
  }
}
