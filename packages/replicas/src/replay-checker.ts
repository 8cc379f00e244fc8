import { hasCode, type Key } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType } from '@cordillera/raft-core'
import { type Command, conditionsOf, decodeCommands, isBlind, isConditional, type WriteGuard } from '@cordillera/ranges'
import type { StateStore } from '@cordillera/storage'

/**
 * Tells a repair which entries depend on rows that a damaged state database cannot read. It applies
 * nothing, and must see the entries of each key in the order of their logs.
 */
export class ReplayChecker {
  readonly #store: StateStore
  /** The keys that earlier entries are sure to write. A replay takes their values from the memtable. */
  readonly #written = new Set<Key>()

  constructor(store: StateStore) {
    this.#store = store
  }

  /** Throws if a read fails for any other reason than damage. */
  isReplayable({ type, bytes }: Entry): boolean {
    if (type !== EntryType.command) return true
    const { keys = [], requests = [] } = conditionsOf(bytes, ENTRY_HEADER_BYTES) ?? {}
    try {
      for (const key of keys) if (!this.#written.has(key)) this.#store.get(key)
      for (const { key, id } of requests) this.#store.idempotency.get(key, id)
    } catch (error) {
      if (hasCode(error, 'STATE_DAMAGED')) return false
      throw error
    }
    for (const key of decodeCommands(bytes, ENTRY_HEADER_BYTES).commands.flatMap(keysWrittenBy)) this.#written.add(key)
    return true
  }
}

/** Leaves out the keys of a write that may have been refused, because their old values still count. */
function keysWrittenBy(command: Command): readonly Key[] {
  if (mayRefuse(command.guard)) return []
  if (command.kind !== 'transaction') return [command.key]
  const { step } = command
  if (step.step === 'resolve') return step.version > 0 ? step.keys : []
  return step.step === 'group' && step.mutations.every(isBlind) ? step.mutations.map(({ key }) => key) : []
}

function mayRefuse(guard: WriteGuard | undefined): boolean {
  return guard !== undefined && (isConditional(guard) || guard.before !== undefined || guard.idempotency !== undefined)
}
