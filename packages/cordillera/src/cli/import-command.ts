import { CordilleraError } from '@cordillera/base'
import { formatAddress, type importSettings, invalidConfig, type SettingValues } from '@cordillera/runtime'
import { connect } from '../library/connect.js'
import { type ImportResult, importLevel } from '../library/import-level.js'
import type { CommandFlags, CommandIo } from './command-context.js'

type Settings = SettingValues<typeof importSettings>

export async function runImport(source: string, settings: Settings, flags: CommandFlags, io: CommandIo): Promise<void> {
  const { entries, bytes } = await copy(source, settings, flags).catch((error) => {
    throw error.code === 'LEVEL_LOCKED' ? new CordilleraError('DIRECTORY_IN_USE', { detail: error.message }) : error
  })
  const target = settings.connect === undefined ? dataPath(source, settings) : 'the cluster'
  io.out(`Imported ${entries} entries (${bytes} bytes) into ${target}. ${source} is unchanged.\n`)
}

async function copy(source: string, settings: Settings, flags: CommandFlags): Promise<ImportResult> {
  const options = { keyspace: flags.keyspace as string | undefined, overwrite: flags.overwrite === true }
  if (settings.connect === undefined) return importLevel(source, dataPath(source, settings), options)
  if (flags.data !== undefined) throw invalidConfig('give either --data or --connect')
  const { tlsDir, tokenFile, clusterSecretFile } = settings
  const db = connect(settings.connect.map(formatAddress), {
    keyspace: options.keyspace,
    tlsDir,
    tokenFile,
    clusterSecretFile,
  })
  return importLevel(source, db, options)
    .catch((error) => Promise.reject(withConnectRemedy(error)))
    .finally(() => db.close())
}

/** The default remedy names `--endpoint`, which this command does not have. */
function withConnectRemedy(cause: unknown): unknown {
  if (!(cause instanceof CordilleraError) || cause.retry !== 'other-node') return cause
  const details = { remedy: 'try again, or give --connect the peer address of a running node', ...cause.details }
  return new CordilleraError(cause.code, { detail: cause.message, details, cause })
}

function dataPath(source: string, { data }: Settings): string {
  return data ?? `${source.replace(/[/\\]+$/, '')}-cordillera`
}
