/**
 * The routes of `cordillera demo`. Only its supervisor serves them, and it marks all of its answers
 * with the header `Cordillera-Demo: 1`. No request has a body. Each answers with a
 * {@link DemoState}, or with a problem. Only the addition of a node takes a few seconds.
 *
 * | request                          | effect                                                   |
 * | -------------------------------- | -------------------------------------------------------- |
 * | `GET /demo/state`                | none                                                     |
 * | `POST /demo/tour/start`          | starts the tour, unless it runs                          |
 * | `POST /demo/tour/stop`           | ends the tour, and restores its settings and its node    |
 * | `POST /demo/load/start`          | starts 500 operations a second on the keyspace `tour`    |
 * | `POST /demo/load/stop`           | stops them                                               |
 * | `POST /demo/check`               | reads every acknowledged write back                      |
 * | `POST /demo/dismiss`             | forgets the results of the tour and of the check         |
 * | `POST /demo/nodes`               | adds a node, and waits until the cluster knows it        |
 * | `POST /demo/nodes/{id}/kill`     | kills it with SIGKILL; it stays down until it is started |
 * | `POST /demo/nodes/{id}/start`    | starts a node that is down                               |
 *
 * While the tour runs, all other commands are refused with `CONFLICT`. So is a node beyond
 * `nodesMax`. A command that arrives while the demo is still starting waits until it is ready.
 * A request for a node while one is being added waits for that one, and adds no other.
 *
 * Each command outdates the results of the tour and of the check, so the state forgets them. Only
 * lost writes stay, until they are dismissed or checked again.
 */
import { Type } from 'typebox'
import { Count, type Info, Nullable } from './parameters.js'

const DemoNodeSchema = Type.Object({
  nodeId: Nullable(Count, 'Null until the node has joined.'),
  httpAddress: Type.String(),
  pid: Nullable(Count, 'Null while it is down.'),
  state: Type.Enum(['starting', 'running', 'down']),
})

export type TourState = Info<typeof TourSchema>
const TourSchema = Type.Object({
  state: Type.Enum(['waiting', 'idle', 'running', 'done', 'failed'], {
    description: '`waiting`: the data is new, so the page should start the tour. `idle`: only a button starts it.',
  }),
  steps: Type.Array(
    Type.Object({
      id: Type.Enum(['split', 'grow', 'kill', 'recover']),
      title: Type.String({ description: 'A few words.' }),
      caption: Type.String({ description: 'One or two sentences on what to look at.' }),
    }),
  ),
  step: Nullable(Count, 'The index of the step that runs or has failed.'),
  error: Nullable(Type.String(), 'Why the tour has failed.'),
})

export type DemoState = Info<typeof DemoStateSchema>
export const DemoStateSchema = Type.Object({
  nodes: Type.Array(DemoNodeSchema),
  nodesMax: Count,
  isStarting: Type.Boolean({
    description: 'The demo has not printed its welcome yet. Its nodes may report an outage.',
  }),
  isAddingNode: Type.Boolean(),
  tour: TourSchema,
  load: Type.Object({
    isRunning: Type.Boolean(),
    opsPerSec: Type.Number({ description: 'The operations that succeeded in the last second.' }),
    acknowledgedWrites: Count,
    failedOps: Type.Integer({ description: 'Refused or unanswered. A failed write is not a lost one.' }),
  }),
  check: Nullable(
    Type.Object({
      state: Type.Enum(['running', 'done', 'failed'], { description: '`failed`: the cluster could not be read.' }),
      checkedWrites: Type.Integer({ description: 'The writes that this run of the demo has had acknowledged.' }),
      lostWrites: Type.Integer({ description: 'Those that are missing or differ. Final only when `done`.' }),
    }),
    'The latest check. Null before the first, and once it is outdated.',
  ),
})
