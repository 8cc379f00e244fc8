import { DiagnosisSchema } from '@cordillera/api'
import { type Finding, finding, isoTime, localDiagnosis } from '@cordillera/base'
import type { RequestGate } from '../request-gate.js'
import type { ApiRoute } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'

export function doctorRoute({ requestGate, clock }: ServerDeps): ApiRoute {
  return {
    method: 'GET',
    path: '/v1/admin/doctor',
    audience: 'viewer',
    operationId: 'diagnose',
    unstable: true,
    tag: 'cluster',
    summary: 'Say what is wrong and what to do next',
    description: 'Answers within about three seconds, even without a majority or before the node has joined.',
    answers: { 200: { description: 'The findings. A healthy cluster has none.', schema: DiagnosisSchema } },
    handle: async () => requestGate.tryNode()?.doctor() ?? localDiagnosis(clock.wallMs(), [whyNoNode(requestGate)]),
  }
}

/** By the kind of an address's answer. The most specific advice comes first. */
const JOIN_STEPS = Object.entries({
  'needs-tls': 'restart this node with a copy of the --tls-dir of',
  'no-tls': 'use --tls-dir on all nodes or on none; it is missing at',
  'wrong-certificate': "fill this node's --tls-dir with valid certificates from the same CA as",
  'other-user': 'use --tls-dir or --insecure on all nodes, or run this one as the same Unix user as',
  'other-release': 'install the same release as',
  'wrong-port': 'restart this node with a --peer address in --join, instead of',
  refused: 'look for the reason in the log of',
  unresolved: 'correct --join or the DNS entry for',
  'not-listening': 'correct --join, or start the node at',
  unreachable: 'check the route and the firewall to',
  waiting: 'start the missing nodes; cordillera doctor names them on the node at',
  empty: 'use the same --join list on all nodes, or --init on one of them; no cluster exists yet at',
})

function whyNoNode(requestGate: RequestGate): Finding {
  const failure = requestGate.whyFailed()
  if (failure !== undefined) {
    const next = 'keep its data directory, and restart the node. If it stops again, run cordillera doctor --data DIR'
    return finding({
      code: 'STORE_STOPPED',
      severity: 'critical',
      title: 'This node has stopped',
      cause: failure,
      next,
    })
  }
  const join = requestGate.joinStatus
  if (join === undefined) {
    const cause = 'It is opening its data directory.'
    const next = 'wait; its log shows the progress'
    return finding({ code: 'NOT_JOINED', severity: 'warning', title: 'This node is still starting', cause, next })
  }
  const steps = JOIN_STEPS.flatMap(([kind, step]) => {
    const addresses = join.answers.filter((answer) => answer.kind === kind).map(({ address }) => address)
    return addresses.length === 0 ? [] : [`${step} ${addresses.join(', ')}`]
  })
  return finding({
    code: 'NOT_JOINED',
    severity: 'critical',
    title: 'This node has not joined a cluster',
    cause: join.reason,
    next: steps[0] ?? "start the other nodes, with this node's peer address in --join",
    since: isoTime(join.sinceMs),
  })
}
