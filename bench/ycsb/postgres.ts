import { execFileSync } from 'node:child_process'
import { appendFileSync, chmodSync, chownSync, existsSync, mkdirSync, readdirSync, realpathSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import pg from 'pg'
import { freePorts } from '../../tools/local-cluster.ts'
import { ServerProcess, versionOf } from '../support/server-process.ts'
import type { Usage } from './metering.ts'
import { FIELDS, type Pair, type Store, type UserRecord } from './workloads.ts'

const DEBIAN = '/usr/lib/postgresql'
const NOBODY = 65_534
const COLUMNS = ['changes', ...FIELDS] as const

export const replicas = 3

/** A commit waits until the primary and one of the standbys, if there are any, have flushed it. */
const settingsFor = (pool: number, standbys: string[]) => `
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = ${pool + 20}
shared_buffers = 512MB
max_wal_size = 4GB
checkpoint_timeout = 30min
random_page_cost = 1.1
jit = off
synchronous_commit = on
synchronous_standby_names = '${standbys.length > 0 ? `ANY 1 (${standbys})` : ''}'
`

/** The free space in each page lets an update leave the index alone. */
const SCHEMA = `
create table records (key text primary key, changes int, ${FIELDS.map((field) => `${field} text`)})
  with (fillfactor = 85);
create table accounts (key text primary key, balance int check (balance >= 0)) with (fillfactor = 70);
create table orders (key text primary key, units int);
create table events (tenant int, hour int, id uuid, units int, primary key (tenant, hour, id));
create table totals (tenant int, hour int, units int, primary key (tenant, hour))
  with (fillfactor = 10)`

/** Locks in the order of the keys, because the order of a plain update could deadlock. */
const MOVE = `
with locked as (select key from accounts where key in ($1, $2) order by key for update)
update accounts set balance = balance + case accounts.key when $1 then -$3::int else $3::int end
  from locked where accounts.key = locked.key`

const ORDER = `
with sold as (update accounts set balance = balance - 1 where key = $1 returning key)
insert into orders select $2, 1 from sold`

/** Changes no row if the event is a repeat. */
const RECORD_EVENT = `
with stored as (
  insert into events values ($1, $2, $3, $4) on conflict do nothing returning tenant, hour, units
)
insert into totals select * from stored
  on conflict (tenant, hour) do update set units = totals.units + excluded.units`

const READ_USAGE = `
select coalesce((select units from totals where tenant = $1 and hour = $2), 0) as total,
  coalesce(sum(units), 0)::int as "sumOfEvents" from events where tenant = $1 and hour = $2`

/** Looks on the PATH, and then for the newest of Debian's versions. */
function findServer() {
  const majors = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => Number(b) - Number(a)) : []
  const places = [...process.env.PATH!.split(delimiter), ...majors.map((major) => join(DEBIAN, major, 'bin'))]
  return places.map((place) => join(place, 'postgres')).find(existsSync)
}

export function version() {
  const server = findServer()
  return server && `PostgreSQL ${versionOf(server)}`
}

export async function start(directory: string, { pool }: { pool: number }, servers: number = replicas) {
  const bin = dirname(realpathSync(findServer()!))
  const cwd = join(directory, `postgres-${servers}`)
  mkdirSync(cwd)
  // PostgreSQL refuses to run as root.
  const user = process.getuid!() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined
  if (user !== undefined) {
    chmodSync(directory, 0o711)
    chownSync(cwd, user.uid, user.gid)
  }
  const run = (tool: string, ...args: string[]) => execFileSync(join(bin, tool), args, { cwd, stdio: 'pipe', ...user })
  // After SIGKILL, its shared memory would stay allocated.
  const serve = (name: string, port: number) =>
    new ServerProcess(join(bin, 'postgres'), ['-D', name, '-p', `${port}`], {
      logPath: join(cwd, `${name}.log`),
      signal: 'SIGQUIT',
      cwd,
      ...user,
    })

  const ports = await freePorts(servers)
  const standbys = ports.slice(1).map((_, i) => `standby${i + 1}`)
  const address = `postgres://ycsb@127.0.0.1:${ports[0]}/postgres`
  run('initdb', '-D', 'primary', '-U', 'ycsb', '-A', 'trust', '--locale=C', '-E', 'UTF8')
  appendFileSync(join(cwd, 'primary/postgresql.conf'), settingsFor(pool, standbys))
  const nodes = [serve('primary', ports[0]!)]
  const admin = new pg.Pool({ connectionString: address })
  await nodes[0]!.waitUntil(() => admin.query('select 1'))
  for (const name of standbys) {
    const i = nodes.length
    run('pg_basebackup', '-D', name, '-R', '-C', '-S', name, '-c', 'fast', '-d', `${address}?application_name=${name}`)
    nodes.push(serve(name, ports[i]!))
    const inQuorum = "select from pg_stat_replication where sync_state = 'quorum'"
    await nodes[i]!.waitUntil(async () => (await admin.query(inQuorum)).rowCount === i)
  }
  await admin.query(SCHEMA)
  await admin.end()
  return { nodes, addresses: [address], close: () => Promise.all(nodes.map((node) => node.kill())) }
}

export async function connect([address]: string[], flags: { pool: number }): Promise<Store> {
  const pool = new pg.Pool({ connectionString: address, max: flags.pool, idleTimeoutMillis: 0 })
  // An idle connection breaks when the server stops. Queries report their own errors.
  pool.on('error', () => {})
  /** A connection prepares each named statement once. */
  const query = async <Row extends object = UserRecord>(
    name: string,
    text: string,
    values: unknown[],
    on: pg.Pool | pg.PoolClient = pool,
  ) => (await on.query<Row>({ name, text, values })).rows
  const load = (table: string, rows: object[]) =>
    pool.query(`insert into ${table} select * from json_populate_recordset(null::${table}, $1)`, [JSON.stringify(rows)])
  const insert = `insert into records values ($1, ${COLUMNS.map((_, i) => `$${i + 2}`)})`
  const lock = 'select * from accounts where key in ($1, $2) order by key for update'
  const move = 'update accounts set balance = case key when $1 then $3::int else $4::int end where key in ($1, $2)'
  return {
    loadRecords: (entries) =>
      load(
        'records',
        entries.map(([key, record]) => ({ key, ...record })),
      ),
    loadAccounts: (entries) =>
      load(
        'accounts',
        entries.map(([key, balance]) => ({ key, balance })),
      ),
    async afterLoad() {
      await pool.query('vacuum analyze')
      await pool.query('checkpoint')
    },
    read: async (key) => (await query('read', 'select * from records where key = $1', [key]))[0],
    insert: (key, record) => query('insert', insert, [key, ...COLUMNS.map((column) => record[column])]),
    scan: (key, limit) => query('scan', 'select * from records where key >= $1 order by key limit $2', [key, limit]),
    update: (key, field, text) =>
      query(`update ${field}`, `update records set ${field} = $2 where key = $1`, [key, text]),
    modify(key, field, text) {
      const statement = `update records set ${field} = $2, changes = changes + 1 where key = $1 returning *`
      return query(`modify ${field}`, statement, [key, text])
    },
    // It locks in the order of the keys, so it never deadlocks or retries. An error ends the run.
    async transfer(keys, decide) {
      const tx = await pool.connect()
      await tx.query('begin')
      const rows = await query<{ key: string; balance: number }>('lock', lock, keys, tx)
      const balances = decide(keys.map((key) => rows.find((row) => row.key === key)!.balance) as Pair<number>)
      await query('move', move, [...keys, ...balances], tx)
      await tx.query('commit')
      tx.release()
    },
    move: (keys, amount) => query('add', MOVE, [...keys, amount]),
    order: (account, key) => query('order', ORDER, [account, key]),
    balances: async () =>
      (await pool.query<[string, number]>({ text: 'select key, balance from accounts', rowMode: 'array' })).rows,
    meters: {
      metering: {
        keepsTotals: true,
        record: async ({ tenant, hour, id, units }) =>
          (await pool.query({ name: 'record', text: RECORD_EVENT, values: [tenant, hour, id, units] })).rowCount === 1,
        read: async (tenant, hour) => (await query<Usage>('usage', READ_USAGE, [tenant, hour]))[0]!,
      },
    },
  }
}
