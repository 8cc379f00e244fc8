import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test, vi } from 'vitest'
import { bin, freePorts } from '../../tools/local-cluster.ts'
import { afterTest, scratchDirectory, startCluster } from '../support/scratch.ts'

test('etcd import copies a real etcd that needs a certificate and a password', async () => {
  const cwd = scratchDirectory()
  const run = (file: string, line: string, ...first: string[]) =>
    promisify(execFile)(file, [...first, ...line.split(' ')], { cwd, maxBuffer: 64 << 20 })
  const cordillera = (line: string) => run(process.execPath, line, bin)
  const etcdctl = (flags: string) => async (line: string) =>
    (await run('etcdctl', `--command-timeout 30s ${flags} ${line}`)).stdout
  await run(
    'openssl',
    'req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout key -out cert',
  )
  const [port, peerPort] = await freePorts(2)
  const [url, tls] = [`https://127.0.0.1:${port}`, '--cacert cert --cert cert --key key']
  const flags = `--listen-client-urls ${url} --advertise-client-urls ${url} --listen-peer-urls http://127.0.0.1:${peerPort}`
  const etcd = spawn('etcd', `${flags} --cert-file cert --key-file key --trusted-ca-file cert`.split(' '), {
    cwd,
    stdio: 'ignore',
  })
  const exited = once(etcd, 'exit')
  afterTest(async () => void (etcd.kill('SIGKILL') && (await exited)))
  const node = (await startCluster({ nodes: 1, initialRanges: 1, etcd: true })).nodes[0]!
  const [anonymous, target] = [etcdctl(`--endpoints ${url} ${tls}`), etcdctl(`--endpoints ${node.etcdUrl}`)]
  const source = (line: string) => anonymous(`--user root:secret ${line}`)

  await vi.waitFor(() => anonymous('put plain old'), 30_000)
  for (let i = 0; i < 20; i++) await anonymous(`put large/${i} ${'x'.repeat(100_000)}`)
  const lease = (await anonymous('lease grant 900')).split(' ')[1]
  for (const line of ['put plain new', `put --lease ${lease} leased v`, 'user add root:secret', 'auth enable'])
    await anonymous(line)
  writeFileSync(join(cwd, 'password'), 'secret\n')
  const list = async (ask: typeof target) => JSON.parse(await ask('get --from-key a -w json'))
  const entries = async (ask: typeof target) => (await list(ask)).kvs?.map((kv: object) => ({ ...kv, mod_revision: 0 }))
  const withoutUser = `etcd import ${url} ${tls} --connect ${node.peerAddress}`
  const command = `${withoutUser} --user root --password-file password`
  /** Starts an import, and returns once it has printed a progress line of the step. */
  const slowly = async (step: string) => {
    const done = cordillera(`${command} --bytes-per-sec-max 256KiB`)
    const reached = new Promise((resolve) =>
      done.child.stderr!.on('data', (text) => text.includes(step) && resolve(text)),
    )
    await Promise.race([done, reached])
    return { done }
  }

  await expect(cordillera(withoutUser)).rejects.toThrow('UNAUTHENTICATED')
  const overtaken = await slowly('reading')
  overtaken.done.child.kill('SIGSTOP')
  const { revision } = JSON.parse(await source('put late v -w json')).header
  await source(`compact ${revision}`).finally(() => overtaken.done.child.kill('SIGCONT'))
  await expect(overtaken.done).rejects.toThrow('COMPACTED')
  expect(await entries(target)).toBeUndefined()

  const interrupted = await slowly('writing')
  interrupted.done.child.kill('SIGINT')
  await expect(interrupted.done).rejects.toThrow('etcd import was interrupted')
  await expect(cordillera(command)).rejects.toThrow('already has entries')
  expect((await cordillera(`${command} --existing replace --yes`)).stdout).toContain('keys: 23, leases: 1')
  expect(await entries(target)).toEqual(await entries(source))
  await expect(target(`get plain --rev ${revision}`)).rejects.toThrow('compacted')
  expect((await cordillera(`kv get plain --keyspace cordillera.etcd --endpoint ${node.url}`)).stdout).toBe('new')

  await target('put own v')
  const backedUp = await entries(target)
  await cordillera(`backup create backups --connect ${node.peerAddress}`)
  for (const line of ['del own', `lease revoke ${lease}`]) await target(line)
  expect(await target('get leased')).toBe('')
  await cordillera(`backup restore backups --connect ${node.peerAddress} --existing replace --yes`)
  expect(await entries(target)).toEqual(backedUp)
  expect(await target(`lease timetolive --keys ${lease}`)).toMatch(/TTL\(900s\).*\[leased\]/)
})
