import { loadLazily } from '@cordillera/base'
import {
  CONFIG_SETTING,
  clientSettings,
  demoSettings,
  flagOf,
  importSettings,
  invalidConfig,
  messageOf,
  readSettingsFile,
  readVariable,
  resolveSettings,
  type SettingTable,
  type SettingValues,
  settingNames,
  startConfigOf,
  startSettings,
  version,
} from '@cordillera/runtime'
import { Command, CommanderError, Option } from 'commander'
import { checkNodeVersion } from '../library/check-node-version.js'
import { addCertCommands } from './access/cert-commands.js'
import { checkArguments } from './argument-checks.js'
import { addBackupCommands } from './backup/backup-program.js'
import { addClusterCommands } from './cluster-program.js'
import {
  type AddCommand,
  type CommandContext,
  type CommandFlags,
  type CommandIo,
  ExitStatus,
  outputOf,
} from './command-context.js'
import { ApiClient } from './http/api-client.js'
import { refuseFileSource } from './json-lines/commands.js'
import { escapingIo } from './output/escaping-io.js'
import { errorLine } from './output/print-error.js'
import { addUsageHints, showHelpOfBareGroup, usageError } from './usage-hints.js'

/**
 * Runs one command and returns its exit status. A failure prints one line to standard error: a
 * code, what happened and what to do. Only `start`, `import` and `backup` load a node's code.
 */
export async function runProgram(args: readonly string[], rawIo: CommandIo): Promise<number> {
  const io = escapingIo(rawIo)
  const program = buildProgram(io)
  try {
    checkNodeVersion()
    // This comes before parsing, which would stop at a flag of `kv import`.
    if (args[0] === 'import') refuseFileSource(args[1])
    showHelpOfBareGroup(program, args)
    await program.parseAsync([...args], { from: 'user' })
    return 0
  } catch (error) {
    if (error instanceof ExitStatus) return error.status
    if (error instanceof CommanderError && error.exitCode === 0) return 0
    // A group without its subcommand has printed its help.
    if (error instanceof CommanderError && error.code === 'commander.help') return 1
    io.err(`cordillera: ${errorLine(error instanceof CommanderError ? usageError(error, args) : error)}\n`)
    return 1
  }
}

export function buildProgram(io: CommandIo): Command {
  const program = new Command('cordillera')
    .description('A sharded multi-Raft key-value storage engine')
    .version(version)
    .exitOverride()
    .configureOutput({ writeOut: (text) => io.out(text), writeErr: (text) => io.err(text), outputError: () => {} })
    .hook('preAction', (_, command) => checkArguments(command))
  addNodeCommands(program, io)
  const withSettings = (command: Command, table: SettingTable) => {
    addOptions(command, table)
    return (flags: CommandFlags) => readSettings(table, flags, io)
  }
  addBackupCommands(program, withSettings, io)
  const clusterCommands: Command[] = []
  function addTo(parent: Command): AddCommand {
    return (syntax, description, run) => {
      const command = parent.command(syntax).description(description)
      clusterCommands.push(command)
      return command.action(() => run(contextOf(command, io)))
    }
  }
  addClusterCommands(program, addTo)
  const cert = program.command('cert').description('create, renew and show TLS certificates')
  addCertCommands(cert, io)
  const certShow = async (context: CommandContext) =>
    (await loadLazily(() => import('./access/cert-show.js'))).certShow(context)
  const show = addTo(cert)('show [DIR]', 'list certificates and their expiry dates', certShow)
  show.option('--cluster', 'show what each node uses and trusts')
  // These come last, so that the help begins with a command's own options.
  const json = new Option('--json', 'print JSON; the same as --output json').conflicts('output')
  for (const command of clusterCommands) addOptions(command, clientSettings).addOption(json)
  addUsageHints(program, (command) => contextOf(command, io).client)
  return program
}

function addNodeCommands(program: Command, io: CommandIo): void {
  const start = program.command('start').description('run a node')
  addOptions(start, startSettings).action(async (flags: CommandFlags) => {
    const settings = readSettings(startSettings, flags, io)
    const config = startConfigOf(settings)
    const { processes, memoryMiB } = settings
    if (processes !== undefined)
      return (await loadLazily(() => import('./start/machine-command.js'))).runMachine(config, { processes, memoryMiB })
    const { runStart } = await loadLazily(() => import('./start/start-command.js'))
    await runStart(config)
  })
  const demo = program.command('demo').description('run a local cluster with a process for each node')
  addOptions(demo, demoSettings).action(async (flags: CommandFlags) => {
    const settings = readSettings(demoSettings, flags, io)
    const { runDemo } = await loadLazily(() => import('./demo/demo.js'))
    await runDemo(settings, io)
  })
  const importing = program.command('import <SOURCE>').description('copy the entries of a classic-level directory')
  addOptions(importing, importSettings)
    .option('--keyspace <NAME>', 'target keyspace ("default")')
    .option('--overwrite', 'import even if the keyspace has entries')
    .addHelpText('after', '\nTo load a file of JSON Lines, use "cordillera kv import".')
    .action(async (source: string, flags: CommandFlags) => {
      refuseFileSource(source)
      const { runImport } = await loadLazily(() => import('./backup/import-command.js'))
      await runImport(source, readSettings(importSettings, flags, io), flags, io)
    })
}

function contextOf(command: Command, io: CommandIo): CommandContext {
  const flags: CommandFlags = command.opts()
  const { endpoint, tlsDir, tokenFile, output } = readSettings(clientSettings, flags, io)
  const client = new ApiClient(endpoint, tlsDir, tokenFile)
  return {
    client,
    args: command.processedArgs.flat(),
    flags,
    ...outputOf(io, flags.json === true || output === 'json'),
  }
}

function addOptions(command: Command, table: SettingTable): Command {
  command.exitOverride().allowExcessArguments(false)
  for (const [name, { argument, description }] of Object.entries(table)) {
    const short = name === 'output' ? '-o, ' : ''
    command.option(short + flagOf(name) + (argument === undefined ? '' : ` <${argument}>`), description)
  }
  return command.option('--config <FILE>', 'JSON file with settings: {"logLevel": "debug"}')
}

function readSettings<Table extends SettingTable>(
  table: Table,
  flags: CommandFlags,
  io: CommandIo,
): SettingValues<Table> {
  const path = flags[CONFIG_SETTING] ?? readVariable(io.environment, CONFIG_SETTING, 'FILE')
  const file = path === undefined ? {} : readConfigFile(String(path))
  return resolveSettings(table, { flags, environment: io.environment, file }, settingNames)
}

function readConfigFile(path: string): Record<string, unknown> {
  let parsed: unknown
  try {
    parsed = JSON.parse(readSettingsFile(path))
  } catch (cause) {
    throw invalidConfig(`cannot read the configuration file ${path}: ${messageOf(cause)}`, cause)
  }
  if (typeof parsed === 'object' && parsed !== null && !Array.isArray(parsed)) return parsed as Record<string, unknown>
  throw invalidConfig(`the configuration file ${path} is not a JSON object`)
}
