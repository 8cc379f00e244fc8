import { CordilleraError, notFound } from '@cordillera/base'
import { LevelError } from '@cordillera/database'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { formatAddress, type importSettings, invalidConfig, type SettingValues } from '@cordillera/runtime'
import { connectOrFail } from '../../library/connect.js'
import type { ImportResult } from '../../library/import-job.js'
import { importLevel } from '../../library/import-level.js'
import { MissingDatabaseError } from '../../library/local-nodes.js'
import type { CommandFlags, CommandIo } from '../command-context.js'
import { entriesText } from '../output/table.js'

type Settings = SettingValues<typeof importSettings>

export async function runImport(source: string, settings: Settings, flags: CommandFlags, io: CommandIo): Promise<void> {
  const { entries, bytes } = await copy(source, settings, flags).catch((error) => Promise.reject(asCommandError(error)))
  const target = settings.connect === undefined ? dataPath(source, settings) : 'the cluster'
  io.out(`Imported ${entriesText(entries)} (${bytes} bytes) into ${target}. ${source} is unchanged.\n`)
}

async function copy(source: string, settings: Settings, flags: CommandFlags): Promise<ImportResult> {
  const options = {
    keyspace: (flags.keyspace as string | undefined) ?? DEFAULT_KEYSPACE,
    overwrite: flags.overwrite === true,
    bytesPerSecMax: settings.bytesPerSecMax,
  }
  if (settings.connect === undefined) return importLevel(source, dataPath(source, settings), options)
  if (flags.data !== undefined) throw invalidConfig('give either --data or --connect')
  const { tlsDir, tokenFile } = settings
  const db = connectOrFail(settings.connect.map(formatAddress), { keyspace: options.keyspace, tlsDir, tokenFile })
  return importLevel(source, db, options).finally(() => db.close())
}

/** The library has Level's codes, and the usual remedy names `--endpoint`, which is absent here. */
export function asCommandError(cause: unknown): unknown {
  if (cause instanceof MissingDatabaseError) return notFound(`${cause.subject} holds no database`)
  if (cause instanceof LevelError && cause.code === 'LEVEL_LOCKED') return directoryInUse(cause)
  if (!(cause instanceof CordilleraError) || cause.retry !== 'other-node') return cause
  const remedy =
    cause.code === 'UNAVAILABLE'
      ? 'try again, or give --connect the peer address of a running node'
      : 'remove the cause, and try again'
  const details = { remedy, ...cause.details }
  return new CordilleraError(cause.code, { detail: cause.message, details, cause })
}

/** If a server has the directory, the cause names its peer address. */
function directoryInUse({ message, cause }: LevelError): CordilleraError {
  if (!(cause instanceof CordilleraError && cause.details?.peer))
    return new CordilleraError('DIRECTORY_IN_USE', { detail: message })
  const remedy = `replace --data with --connect ${cause.details.peer}`
  return new CordilleraError('DIRECTORY_IN_USE', { detail: cause.message, details: { remedy } })
}

function dataPath(source: string, { data }: Settings): string {
  return data ?? `${source.replace(/[/\\]+$/, '')}-cordillera`
}
