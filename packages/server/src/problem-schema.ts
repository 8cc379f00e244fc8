import { type ErrorCode, errorKinds } from '@cordillera/base'
import { type Static, Type } from 'typebox'
import { OperatorSchema } from './admin/operator-schemas.js'

const codes = Object.keys(errorKinds) as ErrorCode[]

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
    retry: Type.Enum(['never', 'same-node', 'other-node', 'refresh-route'], {
      description:
        'The safe way to retry: on the same node later, on another node, or after looking up the range again.',
    }),
    operator: Type.Optional(OperatorSchema),
  },
  { description: 'RFC 9457. `operator` is present if the request waited for an operator that failed.' },
)
export type Problem = Readonly<Static<typeof ProblemSchema>>
