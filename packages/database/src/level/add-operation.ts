// `abstract-level` refuses every operation but `put` and `del`. So an `add` passes through it as a
// marked `put`, its carrier, which keeps its place in the batch and gets its key encoded and
// prefixed. Hooks and listeners see the `add` itself, and never the carrier.
import { badRequest } from '@cordillera/base'
import { currentMeter, withMeter } from '../encodings/batch-meter.js'
import { checkCounterEncoding } from '../encodings/counter-encoding.js'
import type { Encodings } from '../encodings/formats.js'
import { checkOptions, OPTIONS } from '../options/call-options.js'
import { checkAddition } from '../options/write-options.js'

const IS_CARRIER = Symbol('carries an add')

/** The members of an operation that this file acts on. All others pass through. */
interface Operation {
  type?: string
  by?: unknown
  min?: unknown
  max?: unknown
  value?: unknown
  valueEncoding?: unknown
  readonly sublevel?: unknown
  [IS_CARRIER]?: true
}

export function isCarrier(operation: object): boolean {
  return IS_CARRIER in operation
}

/**
 * Returns the carrier of an `add` to a key of `level`. Throws `BAD_REQUEST` for invalid numbers, or
 * if the value encoding cannot read a counter. `ofBatch` holds the options of the batch.
 */
export function carrierOf<Add extends Operation>(level: Encodings, add: Add, ofBatch?: Operation): Add {
  checkAddition(add)
  checkCounterEncoding(level.valueEncoding(add.valueEncoding ?? ofBatch?.valueEncoding))
  return makeCarrier({ [IS_CARRIER]: true, type: 'put', value: '', valueEncoding: 'utf8', ...add })
}

function makeCarrier<Add extends Operation>(add: Add): Add {
  add[IS_CARRIER] = true
  add.type = 'put'
  add.value = ''
  add.valueEncoding = 'utf8'
  return add
}

/** Turns a carrier from a `write` event back into its `add`. */
export function addOf(carrier: Operation & { readonly encodedValue?: unknown }): Operation {
  const { [IS_CARRIER]: _mark, value: _value, encodedValue: _encoded, ...add } = carrier
  add.type = 'add'
  return add
}

/** The second argument of a hook's functions. */
interface AddedOperations {
  add(operation: Operation): AddedOperations
}

type HookFunction = (operation: Operation, batch: AddedOperations) => void

export interface Hook {
  readonly noop: boolean
  readonly run: HookFunction
  add(hookFunction: HookFunction): void
  delete(hookFunction: HookFunction): void
}

/** The hook `prewrite` of `abstract-level`, with functions that can see an `add`, and add one. */
export class PrewriteHook implements Hook {
  noop = true
  /** A chained batch keeps this function, so a change of the hook must replace it. */
  run: HookFunction
  readonly #level: Encodings
  readonly #hook: Hook

  constructor(level: Encodings, hook: Hook) {
    this.#level = level
    this.#hook = hook
    this.run = hook.run
  }

  add(hookFunction: HookFunction): void {
    this.#hook.add(hookFunction)
    this.#onChange()
  }

  delete(hookFunction: HookFunction): void {
    this.#hook.delete(hookFunction)
    this.#onChange()
  }

  #onChange(): void {
    const { noop, run } = this.#hook
    this.noop = noop
    this.run = (operation, batch) => {
      const added = new PrewriteBatch(this.#level, operation, batch)
      withMeter(undefined, () => (isCarrier(operation) ? runOnCarrier(run, operation, added) : run(operation, added)))
    }
  }
}

/** Changes the operation in place, because the functions may change it too. */
function runOnCarrier(run: HookFunction, operation: Operation, batch: AddedOperations): void {
  operation.type = 'add'
  delete operation.value
  delete operation[IS_CARRIER]
  run(operation, batch)
  if (operation.type !== 'add') throw changedType()
  if (operation.value !== undefined) throw badRequest('an add has no value; a prewrite hook may change its "by"')
  makeCarrier(operation)
}

export function changedType(): Error {
  return badRequest('a prewrite hook must not change the type of an operation')
}

class PrewriteBatch implements AddedOperations {
  readonly #level: Encodings
  readonly #hooked: Operation
  readonly #batch: AddedOperations
  readonly #meter = currentMeter()

  /** A function may copy the members of `hooked`, which include the options of its batch. */
  constructor(level: Encodings, hooked: Operation, batch: AddedOperations) {
    this.#level = level
    this.#hooked = hooked
    this.#batch = batch
  }

  add(operation: Operation): this {
    this.#meter?.count(1, 0)
    withMeter(this.#meter, () => this.#add(operation))
    return this
  }

  #add(operation: Operation): void {
    if (operation.type === 'add') {
      const add = checkOptions('an add operation', OPTIONS.addOperation, operation, this.#hooked)
      this.#batch.add(carrierOf((add.sublevel as Encodings | null | undefined) ?? this.#level, add))
    } else this.#batch.add(operation)
  }
}
