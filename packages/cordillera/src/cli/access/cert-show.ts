import { join } from 'node:path'
import type { NodeInfo } from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { commonName, expiryMs, hostsOf, invalidConfig, readCertificates } from '@cordillera/runtime'
import { type CommandContext, show } from '../command-context.js'
import { formatTable } from '../output/table.js'

const FILES = ['ca.crt', 'tls.crt', 'node/tls.crt', 'admin/tls.crt']

export async function certShow(context: CommandContext): Promise<void> {
  const { args, flags, client, print } = context
  if (flags.cluster) {
    if (args[0] !== undefined) throw invalidConfig('--cluster takes no directory; name yours with --tls-dir')
    return show(context, '/v1/admin/nodes', formatNodes)
  }
  const directory = args[0] ?? client.tlsDir
  if (directory === undefined) throw invalidConfig('name a directory, or ask the nodes with --cluster')
  const certificates = (await Promise.all(FILES.map((name) => describeFile(directory, name)))).flat()
  if (certificates.length === 0) throw invalidConfig(`${directory} has no certificates; run cordillera cert create`)
  const rows = certificates.map(({ hosts, ...fields }) => [...Object.values(fields), hosts.join(',')])
  const headings = ['FILE', 'NAME', 'SERIAL', 'EXPIRES', 'ISSUER', 'HOSTS']
  print({ certificates }, formatTable(headings, rows))
}

async function describeFile(directory: string, name: string) {
  return (await readCertificates(directory, name)).map((certificate) => ({
    file: join(directory, name),
    name: commonName(certificate.subject),
    serial: certificate.serialNumber,
    expiresAt: isoTime(expiryMs(certificate)),
    issuer: commonName(certificate.issuer),
    hosts: hostsOf(certificate),
  }))
}

function formatNodes({ nodes }: { nodes: NodeInfo[] }): string {
  const rows = nodes.map(({ nodeId, state, certificate: own }) =>
    [
      nodeId,
      state,
      own?.serial,
      own && isoTime(own.expiresAtMs),
      own?.issuer,
      own?.trusts.join(', '),
      own?.reloadError,
    ].map((cell) => cell ?? null),
  )
  return formatTable(['NODE', 'STATE', 'SERIAL', 'EXPIRES', 'ISSUER', 'TRUSTS', 'PROBLEM'], rows)
}
