import type { Key, NodeId, Version } from '@cordillera/base'
import { type Change, type ChangeRecording, clipSpans, type KeySpan, spanAt } from '@cordillera/ranges'
import { CALLER_EXPIRY_MS, type ChangeNotification, LONG_POLL_MS } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'

/**
 * Keeps a notification small. Beyond this, it names no keys, and all feeds of its subscriber ask
 * for changes.
 */
const KEYS_MAX = 512

interface Subscriber {
  spans: readonly KeySpan[]
  calledAtMs: number
  endLongPoll: ((notification: ChangeNotification) => void) | undefined
  /** The notification that has gathered since the last reply. It is empty while `version` is 0. */
  version: Version
  keys: Set<Key> | null
}

/** Tells the feeds of all nodes when ranges that this node leads have changed. */
export class ChangeNotifier {
  readonly #context: WatchContext
  readonly #subscribers = new Map<NodeId, Subscriber>()
  #lastChange: Version = 0

  constructor(context: WatchContext) {
    this.#context = context
  }

  /** Without `changes`, the range has a new leader, whose predecessor may have told nobody. */
  onRecorded({ spans, lastChange }: ChangeRecording, changes?: readonly Change[]): void {
    this.#lastChange = Math.max(this.#lastChange, lastChange)
    for (const subscriber of this.#subscribers.values()) {
      if (changes !== undefined) addChanges(subscriber, changes)
      else if (spans.some((span) => clipSpans(subscriber.spans, span).length > 0)) addAnyKeys(subscriber, lastChange)
      if (subscriber.version > 0) reply(subscriber)
    }
  }

  onSecond(): void {
    for (const [node, subscriber] of this.#subscribers) {
      const waitedMs = this.#context.clock.now() - subscriber.calledAtMs
      if (waitedMs >= LONG_POLL_MS) reply(subscriber)
      if (waitedMs >= CALLER_EXPIRY_MS) this.#subscribers.delete(node)
    }
  }

  /** Waits for the next notification for a node. See `CHANGED`. */
  park(node: NodeId, spans: readonly KeySpan[], isFirst: boolean): Promise<ChangeNotification> {
    const known = this.#subscribers.get(node)
    const subscriber = known ?? { spans, calledAtMs: 0, endLongPoll: undefined, version: 0, keys: new Set() }
    this.#subscribers.set(node, subscriber)
    reply(subscriber)
    subscriber.spans = spans
    subscriber.calledAtMs = this.#context.clock.now()
    if (isFirst || known === undefined) addAnyKeys(subscriber, this.#lastChange)
    return new Promise((resolve) => {
      subscriber.endLongPoll = resolve
      if (subscriber.version > 0) reply(subscriber)
    })
  }
}

function addChanges(subscriber: Subscriber, changes: readonly Change[]): void {
  for (const { key, version } of changes) {
    if (spanAt(subscriber.spans, key) === undefined) continue
    subscriber.version = Math.max(subscriber.version, version)
    if (subscriber.keys !== null && subscriber.keys.add(key).size > KEYS_MAX) subscriber.keys = null
  }
}

function addAnyKeys(subscriber: Subscriber, version: Version): void {
  if (version === 0) return
  subscriber.version = Math.max(subscriber.version, version)
  subscriber.keys = null
}

function reply(subscriber: Subscriber): void {
  const { endLongPoll, version, keys } = subscriber
  if (endLongPoll === undefined) return
  endLongPoll({ version, keys: keys && [...keys] })
  subscriber.endLongPoll = undefined
  subscriber.version = 0
  subscriber.keys = new Set()
}
