import { type ErrorCode, errorKinds } from '@cordillera/base'
import { Type } from 'typebox'
import { OperatorSchema } from './operators.js'
import type { Info } from './parameters.js'

const codes = Object.keys(errorKinds) as ErrorCode[]

const batchOperation = {
  index: Type.Integer({ description: 'The position in `ops`.' }),
  key: Type.String(),
  encoding: Type.Optional(Type.String()),
}

export const ProblemSchema = Type.Object(
  {
    type: Type.String({ description: 'A URN for the code. It cannot be opened.' }),
    title: Type.String(),
    status: Type.Integer(),
    detail: Type.String({ description: 'What happened and what to do.' }),
    code: Type.Unsafe<ErrorCode>({
      type: 'string',
      enum: codes,
      description: codes
        .map((code) => `\`${code}\` (${errorKinds[code].status}): ${errorKinds[code].title}.`)
        .join(' '),
    }),
    retry: Type.Enum(['never', 'same-node', 'other-node'], {
      description: 'The safe way to retry: on the same node later, or on another node.',
    }),
    mismatch: Type.Optional(
      Type.Object(
        {
          ...batchOperation,
          version: Type.Optional(Type.Integer({ description: 'The version of the key; 0 if it is absent.' })),
        },
        { description: 'The operation of a batch whose condition failed.' },
      ),
    ),
    counter: Type.Optional(
      Type.Object(batchOperation, { description: 'If an addition has failed a batch: the last `add` of the key.' }),
    ),
    holder: Type.Optional(
      Type.Object({ id: Type.String(), token: Type.Integer() }, { description: 'With `LOCK_HELD`: the holder.' }),
    ),
    token: Type.Optional(Type.Integer({ description: 'With `LOCK_HELD`: the token of your place in the queue.' })),
    operator: Type.Optional(OperatorSchema),
  },
  { description: 'RFC 9457. `operator` is present if the request waited for an operator that failed.' },
)
export type Problem = Info<typeof ProblemSchema>
