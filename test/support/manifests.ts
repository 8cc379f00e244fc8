import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { parse, parseAllDocuments } from 'yaml'

/** One node, as a file in `deploy/` would run it. Commands are arguments for `cordillera`. */
export interface DeployedNode {
  /** The name under which the platform's DNS knows the node. */
  readonly host: string
  readonly args: readonly string[]
  readonly environment: Readonly<Record<string, string>>
  /** Where the platform mounts the persistent volume and the certificates. */
  readonly volume: string
  readonly tlsPath: string
  /** The command of the health check or the stop hook. */
  readonly hook: readonly string[]
  readonly probes?: readonly { readonly path: string; readonly scheme: string }[]
}

export const deployPath = (name: string): string =>
  fileURLToPath(new URL(`../../packages/cordillera/deploy/${name}`, import.meta.url))

export function readManifest(name: string): string {
  return readFileSync(deployPath(name), 'utf8')
}

/** The code blocks between a heading of a guide and the next one. */
export function guideBlocks(page: string, heading: string): string[] {
  const sections = readManifest(`../docs/${page}`).split(/^##+ /m)
  const section = sections.find((text) => text.startsWith(`${heading}\n`))!
  return Array.from(section.matchAll(/^```\w+\n(.*?)^```$/gms), ([, code]) => code!)
}

export function dockerNodes(): DeployedNode[] {
  const find = (pattern: RegExp): string => pattern.exec(readManifest('Dockerfile'))![1]!
  const args = JSON.parse(find(/^CMD (.*)/m))
  const hook = JSON.parse(find(/^HEALTHCHECK .* CMD (.*)/m)).slice(1)
  return [
    {
      host: '127.0.0.1',
      args,
      environment: { CORDILLERA_TLS_DIR: '/certs' },
      tlsPath: '/certs',
      volume: find(/^VOLUME (.*)/m),
      hook,
    },
  ]
}

export function composeNodes(): DeployedNode[] {
  const { services } = parse(readManifest('compose.yaml'), { merge: true })
  return Object.keys(services).map((host) => {
    const { command: args, environment, volumes, healthcheck } = services[host]
    const tlsPath = volumes[1].split(':')[1]
    return { host, args, environment, volume: volumes[0].split(':')[1], tlsPath, hook: healthcheck.test.slice(2) }
  })
}

export function kubernetesObjects(kind: string, file = 'kubernetes.yaml') {
  const objects = parseAllDocuments(readManifest(file)).map((document) => document.toJS())
  return objects.filter((object) => object.kind === kind)
}

export function kubernetesNodes(count = 3): DeployedNode[] {
  const [{ metadata, spec }] = kubernetesObjects('StatefulSet')
  const [container] = spec.template.spec.containers
  const mount = (volume: string) =>
    container.volumeMounts.find(({ name }: { name: string }) => name === volume).mountPath
  return Array.from({ length: count }, (_, i) => {
    const pod = `${metadata.name}-${i}`
    const fields: Record<string, string> = {
      'metadata.name': pod,
      'spec.nodeName': `worker-${i}`,
    }
    const environment: Record<string, string> = {}
    const expand = (text: string): string => text.replace(/\$\((\w+)\)/g, (all, name) => environment[name] ?? all)
    for (const { name, value, valueFrom } of container.env)
      environment[name] = expand(value ?? fields[valueFrom.fieldRef.fieldPath])
    return {
      host: `${pod}.${spec.serviceName}`,
      args: container.args.map(expand),
      environment,
      volume: mount(spec.volumeClaimTemplates[0].metadata.name),
      tlsPath: mount('tls'),
      hook: container.lifecycle.preStop.exec.command.slice(1),
      probes: ['startup', 'liveness', 'readiness'].map((probe) => container[`${probe}Probe`].httpGet),
    }
  })
}

export function systemdNodes(): DeployedNode[] {
  const unit = readManifest('cordillera.service').replaceAll('\\\n', '')
  const find = (pattern: RegExp): string => pattern.exec(unit)![1]!
  return ['n1', 'n2', 'n3'].map((host) => ({
    host,
    args: find(/^ExecStart=.*?cordillera (.*)/m)
      .replaceAll('%H', host)
      .split(/ +/),
    environment: {
      CORDILLERA_JOIN: find(/CORDILLERA_JOIN=(.*)/),
      CORDILLERA_TLS_DIR: find(/^Environment=CORDILLERA_TLS_DIR=(.*)/m),
    },
    volume: `/var/lib/${find(/^StateDirectory=(.*)/m)}`,
    tlsPath: find(/install .* -t (\S+)/),
    hook: find(/^ExecStop=.*cordillera (.*)'/m).split(' '),
  }))
}
