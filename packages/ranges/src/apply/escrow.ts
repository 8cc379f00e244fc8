import { type ByteReader, type ByteWriter, needProtocol, Protocol } from '@cordillera/base'
import { malformed, readSigned, writeSigned } from '../codec.js'
import {
  type AddMutation,
  type FixedMutation,
  isUnconditionalAdd,
  type Mutation,
  writeMutation,
} from '../commands/transaction-command.js'
import { guardedBy } from '../commands/write-guard.js'
import { encodeCounter } from '../data/counter.js'
import { isCounter } from '../limits.js'

/**
 * An addition whose intent holds its amount, so that others can share the key. Its guard has the
 * expiry of the counter. `decisions/0007-counters-and-fences.md` has the invariants.
 */
export interface SharedAddition extends AddMutation {
  /** The stored counter, which includes none of the key's intents. */
  readonly base: number
}

type Held = readonly { readonly mutation: Mutation }[]

export function isShared(mutation: Mutation | undefined): mutation is SharedAddition {
  return mutation?.kind === 'add' && 'base' in mutation
}

/** The put that leaves this sum. */
export function putOfSum({ key, guard }: SharedAddition, sum: number): Extract<FixedMutation, { kind: 'put' }> {
  return { kind: 'put', key, value: encodeCounter(sum), guard }
}

/**
 * O'Neil's escrow method (1986). True if `joining` and the additions in `held` each keep their
 * bounds and leave a counter, in every order and whichever of them abort.
 */
export function fitsEscrow(base: number, held: Held, joining: AddMutation): boolean {
  const additions = [...held.map(({ mutation }) => mutation), joining]
  let [lowest, highest] = [base, base]
  for (const addition of additions) {
    if (addition.kind !== 'add') return false
    if (addition.by < 0) lowest += addition.by
    else highest += addition.by
    if (!isCounter(lowest) || !isCounter(highest)) return false
  }
  // Its own sum always includes an addition, but of the others only those that work against it.
  return (additions as AddMutation[]).every(
    ({ by, min = lowest, max = highest }) => lowest + Math.max(by, 0) >= min && highest + Math.min(by, 0) <= max,
  )
}

/** False if the mutation needs its key alone, as far as the intents in `held` tell. */
export function mayShareKey(held: Held, mutation: Mutation): boolean {
  if (mutation.kind !== 'add' || !isUnconditionalAdd(mutation)) return false
  const first = held[0]?.mutation
  return !isShared(first) || fitsEscrow(first.base, held, mutation)
}

export function writeShared(writer: ByteWriter, { base, guard, ...addition }: SharedAddition): void {
  needProtocol(writer.protocol, Protocol.sharedAdditions, 'the intent of an addition')
  writeMutation(writer, addition)
  writeSigned(writer, base)
  writer.varint(guard?.expiresAt ?? 0)
}

/** Reads what follows the mutation itself. */
export function readShared(reader: ByteReader, addition: AddMutation): SharedAddition {
  if (reader.protocol < Protocol.sharedAdditions) throw malformed('transaction table', 'an intent without its sum')
  const base = readSigned(reader)
  return { ...addition, base, guard: guardedBy({ expiresAt: reader.varint() || undefined }).guard }
}
