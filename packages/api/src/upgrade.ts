import { Type } from 'typebox'
import { Count, type Info, Nullable } from './parameters.js'

export type UpgradeInfo = Info<typeof UpgradeSchema>
export const UpgradeSchema = Type.Object({
  protocol: Type.Integer({ description: 'The protocol in use. It fixes the formats of messages and files.' }),
  next: Nullable(Type.Integer(), 'The protocol that finalizing brings, if any.'),
  release: Type.String({ description: 'The newest release on any node.' }),
  finalizesAt: Nullable(Type.String(), 'Null while the upgrade is held, or a node has an older release.'),
  held: Type.Boolean({ description: 'Held by command, or because replicas differed.' }),
  divergedRange: Nullable(Type.Integer(), 'The range whose replicas differed.'),
  waitingFor: Type.Array(Type.String(), { description: 'What to do next, for people.' }),
  nodes: Type.Array(
    Type.Object({
      nodeId: Type.Integer(),
      release: Type.String(),
      newest: Type.Integer({ description: 'The newest protocol that the node reads.' }),
      running: Type.Boolean(),
      canStop: Type.Boolean({ description: 'Whether all of its ranges can spare it now.' }),
    }),
    { description: 'The nodes that run or hold a replica.' },
  ),
  clients: Type.Array(Type.Object({ release: Type.String(), count: Count }), {
    description: 'The `connect()` clients, by release.',
  }),
})
