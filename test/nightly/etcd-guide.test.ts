import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { bin, createCerts, freePorts } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { guideBlocks } from '../support/manifests.ts'
import { shell, startProgram } from '../support/programs.ts'
import { scratchDirectory } from '../support/scratch.ts'

/** Starts the guide's node. All blocks get free ports instead of the usual ones. */
async function followGuide({ tls = false } = {}) {
  const cwd = scratchDirectory()
  const [etcd, http, peer, api] = await freePorts(4)
  const env = {
    ...process.env,
    HOME: cwd,
    ETCDCTL_ENDPOINTS: `127.0.0.1:${etcd}`,
    CORDILLERA_ENDPOINT: `127.0.0.1:${http}`,
  }
  const adapt = (code: string) =>
    code
      .replace(/2379|6443/g, (port) => `${port === '2379' ? etcd : api}`)
      .replaceAll('npx cordillera', `node '${bin}'`)
  const blocks = (heading: string) => guideBlocks('etcd.md', heading).map(adapt)
  const run = (script: string) => shell(script, { cwd, env })
  const serve = (script: string) =>
    startProgram(cwd, 'sh', ['-ec', script.replace(/^(node|kube-apiserver) /m, 'exec $&')])

  const security = tls ? `--tls-dir ${await createCerts(join(cwd, 'certs'))}/node` : ''
  await serve(`${blocks('Try it')[0]!.trim()} --http 127.0.0.1:${http} --peer 127.0.0.1:${peer} ${security}`)
  await run(`node '${bin}' wait ready ${security}`)
  return { cwd, blocks, run, serve }
}

test('etcdctl, curl, Python and kubectl print what the guide says', async () => {
  const { cwd, blocks, run, serve } = await followGuide()
  expect(await run(blocks('Try it')[1]!)).toMatch(/^OK\nhello\nworld\nworking\n\{.*"d29ybGQ=".*\}\s*world\s*$/)

  writeFileSync(join(cwd, 'example.py'), blocks('Python')[0]!)
  expect(await run('/usr/bin/python3 example.py')).toBe("b'waiting'\nTrue\nFalse\n")

  const [, server, client] = blocks('Kubernetes')
  await serve(server!)
  await eventually(
    'the default namespace',
    async () => (await run('etcdctl get /registry/namespaces/default')) !== '',
    120_000,
  )
  expect(await run(client!)).toContain('configmap/hello created\n/registry/configmaps/default/hello\n')
})

test('etcdctl logs in with a certificate and with a token, and Python with a token', async () => {
  const { cwd, blocks, run } = await followGuide({ tls: true })
  const [certificate, token, python] = blocks('TLS and tokens')
  expect((await run(`${certificate}${token}`)).match(/^OK$/gm)).toHaveLength(2)
  writeFileSync(join(cwd, 'example.py'), python!)
  expect(await run('/usr/bin/python3 example.py')).toBe("b'world'\n")
})
