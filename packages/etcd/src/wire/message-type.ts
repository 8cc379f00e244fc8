import { NO_BYTES } from '@cordillera/base'
import { EtcdError, Status } from '../errors.js'

/**
 * `number` is an int64 that is rounded beyond 53 bits, whereas `int64` and `uint64` are bigints.
 * An enum is a `number` with names.
 */
type Scalars = { bool: boolean; number: number; int64: bigint; uint64: bigint; bytes: Uint8Array; string: string }
type Scalar = keyof Scalars

interface FieldOptions {
  readonly isRepeated?: boolean
  /** No message of etcd has more than one `oneof`. */
  readonly isOneof?: boolean
  /** Cordillera does not always set it. */
  readonly isOptional?: boolean
  readonly names?: Readonly<Record<string, number>>
  /** The name in etcd's `.proto` file, unless that is the property in snake case. */
  readonly name?: string
}

/** A function defers the type of a recursive message. */
type FieldSpec = readonly [number: number, type: Scalar | MessageType | (() => MessageType), options?: FieldOptions]

type Item<Type> = Type extends Scalar ? Scalars[Type] : MessageOf<Type extends () => infer Deferred ? Deferred : Type>
type Value<Spec extends FieldSpec> = Spec[2] extends { isRepeated: true } ? readonly Item<Spec[1]>[] : Item<Spec[1]>
type Optional = readonly [number, unknown, { isOneof: true } | { isOptional: true }]
type Described<Specs extends Record<string, FieldSpec>> = {
  readonly [Name in keyof Specs as Specs[Name] extends Optional ? never : Name]: Value<Specs[Name]>
} & { readonly [Name in keyof Specs as Specs[Name] extends Optional ? Name : never]?: Value<Specs[Name]> | undefined }

export type MessageOf<Type> = Type extends MessageType<infer Message> ? Message : never

export interface Field {
  readonly number: number
  readonly property: string
  readonly name: string
  readonly kind: Scalar | 'message'
  /** Only for the kind `message`. */
  readonly type: () => MessageType
  readonly isRepeated: boolean
  readonly isOneof: boolean
  readonly names: FieldOptions['names']
}

/** A message as the codecs see it. */
export type Fields = Record<string, unknown>

/** Describes a message to the codecs for protobuf and JSON. */
export interface MessageType<Message = unknown> {
  readonly fields: readonly Field[]
  readonly byNumber: readonly (Field | undefined)[]
  /** The message in which no field is set. */
  readonly empty: Message
}

/** Bounds the stack. A nested transaction takes two levels. */
export const DEPTH_MAX = 64
/** Bounds the time and memory for a request. Two bytes on the wire can decode to a whole object. */
export const FIELDS_MAX = 65_536
/** The memory that a decoded field takes, besides its bytes. */
export const FIELD_BYTES = 128

const NO_ITEMS: readonly unknown[] = Object.freeze([])
const ZEROS = { bool: false, number: 0, int64: 0n, uint64: 0n, bytes: NO_BYTES, string: '', message: undefined }

export function message<const Specs extends Record<string, FieldSpec>>(specs: Specs): MessageType<Described<Specs>> {
  const fields = Object.entries<FieldSpec>(specs).map(
    ([property, [number, type, options]]): Field => ({
      number,
      property,
      name: options?.name ?? property.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`),
      kind: typeof type === 'string' ? type : 'message',
      type: typeof type === 'function' ? type : () => type as MessageType,
      isRepeated: options?.isRepeated === true,
      isOneof: options?.isOneof === true,
      names: options?.names,
    }),
  )
  const byNumber: Field[] = []
  for (const field of fields) byNumber[field.number] = field
  const zeroOf = ({ isRepeated, isOneof, kind }: Field) => (isRepeated ? NO_ITEMS : isOneof ? undefined : ZEROS[kind])
  const empty = Object.fromEntries(fields.map((field) => [field.property, zeroOf(field)]))
  return { fields, byNumber, empty: empty as Described<Specs> }
}

/** Both encodings leave out zeros, except in a `oneof`. */
export function isOmitted(field: Field, value: unknown): boolean {
  if (value === undefined) return true
  if (field.isOneof) return false
  return field.isRepeated || field.kind === 'bytes' ? (value as ArrayLike<unknown>).length === 0 : !value
}

/** Sets a decoded field, or appends to it. Throws if that would drop an earlier operation. */
export function setField(type: MessageType, target: Fields, field: Field, value: unknown): void {
  const { property } = field
  if (field.isRepeated) {
    if (target[property] === NO_ITEMS) target[property] = [value]
    else (target[property] as unknown[]).push(value)
    return
  }
  const rival = field.isOneof && type.fields.find((other) => other.isOneof && target[other.property] !== undefined)
  if (rival) throw malformed(`${field.name} cannot be combined with ${rival.name}`)
  target[property] = value
}

export function malformed(reason: string): EtcdError {
  return new EtcdError(Status.INVALID_ARGUMENT, `cordillera: malformed message: ${reason}`)
}
