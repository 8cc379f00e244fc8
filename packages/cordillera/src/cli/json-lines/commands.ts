import { existsSync, statSync } from 'node:fs'
import { loadLazily } from '@cordillera/base'
import { invalidConfig } from '@cordillera/runtime'
import type { AddCommand, ClusterAction } from '../command-context.js'
import { tupleOption } from '../keys/key-arguments.js'
import { withWholeParts } from '../keys/whole-parts.js'

const FORMAT_HELP = `
Each line is one entry, whose key and value are strings:
  {"key":"user/1","value":"Ada"}
  {"key":"session/7","value":"x","expiresAt":1893456000000}  in ms since 1970
  {"key":"_wA","value":"Ada","keyEncoding":"base64url"}      a binary key
  {"key":"photo","value":"gAE","valueEncoding":"base64url"}  a binary value`

const IMPORT_HELP = `${FORMAT_HELP}
  {"key":"!t! [17]","value":"Ada","keyEncoding":"tuple"}     as with --tuple

With --key-field, each line is any JSON object, and is stored as it is written.
The named top-level field, a string or a number, becomes its key. 64-bit ids keep
all their digits, and the {"$oid":"…"} of mongoexport counts as its string.

The input may also be a JSON array, or indented objects as "jq ." prints them, in
UTF-8 or in UTF-16 with a byte order mark.

Existing keys are overwritten, and the last line of a key wins. The import stops
at a bad line, and says which lines it has written. It is safe to run it again.

Examples:
  cordillera kv import exported.jsonl
  cordillera kv import users.jsonl --key-field id --keyspace users
  cordillera kv import mongoexport.json --key-field _id

Convert CSV with Miller, which makes every field a string:
  mlr -S --icsv --ojsonl cat users.csv | cordillera kv import --key-field id`

const EXPORT_HELP = `${FORMAT_HELP}

The entries come from one snapshot of one keyspace, in key order. "kv import"
reads them back, and "kv keyspaces" lists the keyspaces.

Examples:
  cordillera kv export > exported.jsonl
  cordillera kv export --prefix user/ | head
  cordillera kv export --keyspace users | jq -r .value > users.jsonl`

const kvImport: ClusterAction = async (context) => (await loadLazily(() => import('./import.js'))).kvImport(context)
const kvExport: ClusterAction = async (context) => (await loadLazily(() => import('./export.js'))).kvExport(context)

export function addJsonLinesCommands(add: AddCommand): void {
  const inKeyspace: AddCommand = (...command) =>
    add(...command)
      .option('--keyspace <name>', 'use this keyspace instead of "default"')
      .option('--hashed', 'use the hash-partitioned keyspace of this name')
  inKeyspace('import [FILE]', 'load JSON Lines or an array from a file or a pipe', kvImport)
    .option('--key-field <name>', 'read plain documents, with this field as the key')
    .addHelpText('after', IMPORT_HELP)
  withWholeParts(inKeyspace('export', 'print a keyspace or a prefix as JSON Lines', kvExport))
    .option('--prefix <prefix>', 'only keys with this prefix')
    .addOption(tupleOption())
    .addHelpText('after', EXPORT_HELP)
}

/** Points a user who gives `cordillera import` a file to `kv import`. */
export function refuseFileSource(source = ''): void {
  if (existsSync(source) ? statSync(source).isDirectory() : !/^-$|^[^-].*\.(jsonl?|ndjson)$/.test(source)) return
  throw invalidConfig('import takes a classic-level directory; for a JSON file, write "kv import" instead of "import"')
}
