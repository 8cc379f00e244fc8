import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { bin, freePorts, type NodeProcess } from '../../tools/local-cluster.ts'
import { duringFaults, startEtcdNodes } from '../support/etcd-faults.ts'
import { endProgram, shell, startProgram } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const SOON = { timeout: 120_000, interval: 1_000 }
/** PostgreSQL refuses to run as root. */
const AS_POSTGRES = ['--reuid=postgres', '--regid=postgres', '--clear-groups']

async function createToken({ certs, httpAddress }: NodeProcess): Promise<string> {
  const env = { ...process.env, CORDILLERA_ENDPOINT: httpAddress, CORDILLERA_TLS_DIR: join(certs!, 'admin') }
  const cordillera = (args: string) => shell(`node '${bin}' ${args}`, { env })
  await cordillera('role grant patroni write --keyspace cordillera.etcd --prefix /service/')
  await cordillera('user set patroni --role patroni')
  return (await cordillera('user token patroni')).trim()
}

async function startPatroni(name: string, nodes: NodeProcess[], password: string) {
  const directory = scratchDirectory()
  const [rest, postgres] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  const binaries = (await shell('ls -dv /usr/lib/postgresql/*/bin | tail -1')).trim()
  const hosts = nodes.map((node) => node.etcdAddress).join()
  const config = {
    scope: 'test',
    name,
    etcd3: { hosts, protocol: 'https', cacert: 'ca.crt', username: 'patroni', password },
    restapi: { listen: rest, connect_address: rest },
    bootstrap: { dcs: { ttl: 30, loop_wait: 2, retry_timeout: 10 }, initdb: [{ auth: 'trust' }] },
    postgresql: {
      listen: postgres,
      connect_address: postgres,
      bin_dir: binaries,
      data_dir: join(directory, 'data'),
      pgpass: join(directory, 'pgpass'),
      parameters: { unix_socket_directories: directory },
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replicator' } },
    },
  }
  writeFileSync(join(directory, 'patroni.yml'), JSON.stringify(config))
  cpSync(join(nodes[0]!.certs!, 'client/ca.crt'), join(directory, 'ca.crt'))
  await shell('chown -R postgres .', { cwd: directory })

  /** PostgreSQL outlives a killed Patroni. */
  async function crashPostgres(): Promise<void> {
    if (!existsSync(join(directory, 'data/postmaster.pid'))) return
    await shell(`setpriv ${AS_POSTGRES.join(' ')} ${binaries}/pg_ctl stop -D data -m immediate`, { cwd: directory })
  }
  afterTest(crashPostgres)
  const patroni = await startProgram(directory, 'setpriv', [
    ...AS_POSTGRES,
    'env',
    `HOME=${directory}`,
    'patroni',
    'patroni.yml',
  ])
  return {
    is: async (role: 'primary' | 'replica') => (await fetch(`http://${rest}/${role}`)).ok,
    sql: async (text: string) =>
      (await shell(`${binaries}/psql postgres://postgres@${postgres} -Atc '${text}'`)).trim(),
    log: () => readFileSync(join(directory, 'setpriv.log'), 'utf8'),
    crash: () => endProgram(patroni).then(crashPostgres),
  }
}

test('Patroni keeps its primary during splits, moves and kills, and replaces it when it dies', async () => {
  const nodes = await startEtcdNodes({ tls: true })
  const token = await createToken(nodes[0]!)
  const first = await startPatroni('first', nodes, token)
  await expect.poll(() => first.is('primary'), SOON).toBe(true)
  const second = await startPatroni('second', nodes, token)
  await expect.poll(() => second.is('replica'), SOON).toBe(true)
  await first.sql('create table visits (n int)')

  const keyFor = (round: number) => `/service/test/${['members/s', 'leader', 'members/'][round] ?? `k${round}`}`
  let rows = 0
  await duringFaults({ nodes, keyFor }, async (needsMore) => {
    for (; needsMore(); await pause(500)) {
      await first.sql(`insert into visits values (${++rows})`)
      expect(await second.sql('select pg_is_in_recovery()')).toBe('t')
    }
  })
  expect(first.log()).not.toMatch(/demot/i)
  await expect.poll(() => second.sql('select count(*) from visits'), SOON).toBe(`${rows}`)

  await duringFaults({ nodes, keyFor: (round) => keyFor(10 + round), isOnce: true }, async () => {
    await first.crash()
    const startMs = performance.now()
    await expect.poll(() => second.is('primary'), SOON).toBe(true)
    // Patroni says so as soon as it has asked PostgreSQL to leave recovery.
    await expect.poll(() => second.sql('select pg_is_in_recovery()'), SOON).toBe('f')
    console.log(`The failover took ${Math.round((performance.now() - startMs) / 1_000)} s.`)
    expect(await second.sql('delete from visits')).toBe(`DELETE ${rows}`)
  })
})
