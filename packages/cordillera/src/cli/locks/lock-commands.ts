import type { BrokenLock, LockInfo, LockList } from '@cordillera/api'
import { isoTime, loadLazily } from '@cordillera/base'
import { type AddCommand, type CommandContext, show } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { cellText, formatTable } from '../output/table.js'

const RUN_HELP = `
The command gets LOCK_TOKEN, and LOCK_UNTIL for "kv put --while" within the first time to live.
If it fails within that time, the lock is not released but ends, as a write may be in flight.
The lock is held until the command's children have ended too.
If renewals fail or this process dies, the job gets SIGTERM, and SIGKILL before the lock passes on.
Exit status: that of the command; 75 if the lock was held or lost; 1 for other errors.`

export function addLockCommands(add: AddCommand): void {
  const onLocks: AddCommand = (...command) =>
    add(...command).option('--keyspace <name>', 'use the locks of this keyspace')
  const lockRun = async (context: CommandContext) => (await loadLazily(() => import('./lock-run.js'))).lockRun(context)
  onLocks('run <NAME> <COMMAND...>', 'run a command while holding a lock', lockRun)
    .usage('[options] <NAME> -- <COMMAND...>')
    .option('--ttl-ms <ms>', 'how long the lock outlives this process', '15000')
    .option('--wait-ms <ms>', 'give up after this long; by default never')
    .option('--value <value>', 'the value that observers see')
    .addHelpText('after', RUN_HELP)
  onLocks('ls [PREFIX]', 'list the locks', lockList)
  onLocks('show <NAME>', 'show the holder and the waiters', lockShow)
  onLocks('break <NAME>', 'take a lock from its holder', lockBreak)
}

function lockList(context: CommandContext): Promise<void> {
  const target = `/v1/locks/all${queryOf({ keyspace: context.flags.keyspace, prefix: context.args[0] })}`
  return show<LockList>(context, target, ({ locks, more }) => {
    if (more) context.io.err('To see more, name a prefix\n')
    const rows = locks.map(({ name, holder, queue }) => [
      name,
      holder?.id ?? '(broken)',
      holder?.token ?? null,
      queue.length - 1,
    ])
    return formatTable(['NAME', 'HOLDER', 'TOKEN', 'WAITERS'], rows)
  })
}

function lockShow(context: CommandContext): Promise<void> {
  return show<LockInfo>(context, targetOf(context), ({ holder, queue }) => {
    if (queue.length === 0) return 'The lock is free.\n'
    const rows = queue.map(({ id, token, expiresAt, broken }, i) => {
      const state = broken ? 'broken' : i === 0 ? 'holds' : 'waits'
      return [id, state, token, isoTime(expiresAt), i === 0 ? (holder?.value ?? '') : '']
    })
    return formatTable(['ID', 'STATE', 'TOKEN', 'EXPIRES', 'VALUE'], rows)
  })
}

function lockBreak(context: CommandContext): Promise<void> {
  const format = ({ id, freeAt }: BrokenLock): string =>
    `Took the lock from ${cellText(id)}. It passes on at ${isoTime(freeAt)}, when that holder can no longer write.\n`
  return show(context, `${targetOf(context)}&break=true`, format, { method: 'DELETE' })
}

function targetOf({ args: [name], flags }: CommandContext): string {
  return `/v1/locks${queryOf({ name, keyspace: flags.keyspace })}`
}
