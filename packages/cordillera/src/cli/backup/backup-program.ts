import { loadLazily } from '@cordillera/base'
import { backupSettings, type SettingTable } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { CommandFlags, CommandIo } from '../command-context.js'
import { choiceOption } from '../flag-values.js'
import { tupleOption } from '../keys/key-arguments.js'
import { withWholeParts } from '../keys/whole-parts.js'

type WithSettings = (command: Command, table: SettingTable) => (flags: CommandFlags) => object
type Action = 'create' | 'list' | 'verify' | 'restore' | 'follow' | 'import'

const EXISTING_MODES = ['refuse', 'keep', 'replace']

export function addBackupCommands(program: Command, withSettings: WithSettings, io: CommandIo): void {
  const backup = program.command('backup').description('create, check and restore backups')
  const { output } = backupSettings
  const add = (name: string, description: string, action: Action, table: SettingTable = backupSettings): Command =>
    withAction(backup.command(`${name} <LOCATION>`).description(description), action, table)
  const withAction = (command: Command, action: Action, table: SettingTable): Command => {
    const readSettings = withSettings(command, table)
    return command.option('--json', 'print JSON; the same as --output json').action(async (location: string, flags) => {
      const settings = readSettings(flags)
      await (await loadLazily(() => import('./backup-commands.js'))).runBackupCommand(action, {
        location,
        settings,
        flags,
        io,
      })
    })
  }
  const withPart = (command: Command): Command =>
    withWholeParts(command)
      .option('--keyspace <NAME>', 'only this keyspace')
      .option('--prefix <TEXT>', 'only keys that begin with this')
      .addOption(tupleOption())

  withPart(add('create', 'write a backup while the database runs', 'create')).option(
    '--keep <N>',
    'delete all but the newest N backups',
  )
  add('ls', 'list the backups, and the times they restore', 'list', { output })
  add('verify', 'read every file, and name the damaged ones', 'verify', { output })
  withPart(add('restore', 'write a backup into a directory or cluster', 'restore'))
    .option('--at <TIME>', 'a time like 2026-12-22T03:09Z, or a version (the newest)')
    .option('--to-keyspace <NAME>', 'write the keyspace under this name')
    .addOption(choiceOption('--existing <MODE>', 'what to do if keys exist (refuse)', EXISTING_MODES))
    .addOption(choiceOption('--cluster-config <MODE>', 'users and settings', ['missing', 'replace', 'skip']))
    .option('--dry-run', 'check and compare, but write nothing')
    .option('--ignore-clock', 'restore even a moment that is in the future')
    .option('--yes', 'do not ask before replacing')
  add('follow', 'save every change, to restore any moment', 'follow')
    .option('--keyspace <NAME>', 'only this keyspace')
    .option('--keep <DURATION>', 'how far back to keep moments, like 14d (for ever)')
    .option('--interval <DURATION>', 'longest wait before changes are saved (10s)')
    .option('--base-every <DURATION>', 'time between two full copies (24h)')

  const etcd = program.command('etcd').description('move from etcd to Cordillera (experimental)')
  withAction(etcd.command('import <ENDPOINT>'), 'import', backupSettings)
    .description('copy the keys and leases of a running etcd (experimental)')
    .option('--cacert <FILE>', "the authority that signed etcd's certificate")
    .option('--cert <FILE>', 'a client certificate for etcd')
    .option('--key <FILE>', 'the private key of that certificate')
    .option('--user <NAME>', 'an etcd user who may read all keys')
    .option('--password-file <FILE>', 'the password of that user')
    .addOption(choiceOption('--existing <MODE>', 'what to do if etcd keys exist (refuse)', EXISTING_MODES))
    .option('--yes', 'do not ask before replacing')
}
