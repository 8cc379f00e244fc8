import { EXPIRY_WARNING_MS, type Finding, finding, isoTime, listIds } from '@cordillera/base'
import type { DoctorInput } from './doctor-input.js'

export function* checkCertificates({ reports, wallMs }: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats } of reports) {
    const { certificate } = healthStats.security
    if (certificate === null) continue
    const leftMs = certificate.expiresAtMs - wallMs
    if (leftMs <= EXPIRY_WARNING_MS) {
      yield finding({
        code: 'CERTIFICATE_EXPIRES',
        severity: leftMs > 0 ? 'warning' : 'critical',
        title: `The certificate of node ${nodeId} ${leftMs > 0 ? 'expires soon' : 'has expired'}`,
        cause: `The certificate or its CA is only valid until ${isoTime(certificate.expiresAtMs)}. New connections fail after that.`,
        next: 'cordillera cert renew DIR, then copy DIR/node to the --tls-dir of every node',
        nodes: [nodeId],
      })
    }
    if (certificate.reloadError !== null) {
      yield finding({
        code: 'CERTIFICATE_REJECTED',
        severity: 'warning',
        title: `Node ${nodeId} cannot use the files in its --tls-dir`,
        cause: certificate.reloadError,
        next: 'correct the files before the node restarts; until then it uses the previous ones',
        nodes: [nodeId],
      })
    }
  }
}

/** An administrator chose this, so the cluster still counts as healthy. */
export function* checkInsecure({ reports }: DoctorInput): Iterable<Finding> {
  const nodes = reports.filter(({ healthStats }) => healthStats.security.isInsecure).map(({ nodeId }) => nodeId)
  if (nodes.length === 0) return
  yield finding({
    code: 'INSECURE',
    severity: 'info',
    title: `${listIds('Node', nodes)} ${nodes.length === 1 ? 'runs' : 'run'} with --insecure`,
    cause: 'Traffic is not encrypted, and anybody who can reach a node can read and change all data.',
    next: 'cordillera cert create certs, then stop all nodes and start them with --tls-dir certs/node',
    nodes,
  })
}
