import type { ClusterSettings } from '@cordillera/api'
import { nearest, type SettingSchema, type SettingValue, settingParser } from '@cordillera/base'
import { invalidConfig, parseValue } from '@cordillera/runtime'
import { type CommandContext, show } from '../command-context.js'
import { type ApiClient, jsonBody, withRemedy } from '../http/api-client.js'
import { type Cell, formatTable } from '../output/table.js'

const TARGET = '/v1/admin/settings'
const CHOSEN = `${TARGET}/chosen`
const RETRY_IS_SAFE = 'check with "cordillera settings show"; repeating the command is safe'

export async function settingsShow({ client, args, flags, isJson, print }: CommandContext): Promise<void> {
  const all = await client.json<Partial<ClusterSettings>>(flags.chosen ? CHOSEN : TARGET)
  if (isJson && args.length === 0) return print(all, '')
  const schemas = await fetchSchemas(client)
  for (const name of args) checkName(String(name), schemas)
  const values = Object.fromEntries(Object.entries(all).filter(([name]) => args.length === 0 || args.includes(name)))
  print(values, formatSettings(values, flags.chosen ? all : await client.json(CHOSEN), schemas))
}

export async function settingsSet(context: CommandContext): Promise<void> {
  const schemas = await fetchSchemas(context.client)
  await change(context, patchOf(context.args.map(String), schemas), schemas)
}

export async function settingsReset(context: CommandContext): Promise<void> {
  const schemas = await fetchSchemas(context.client)
  const names = context.args.map(String)
  for (const name of names) checkName(name, schemas)
  await change(context, Object.fromEntries(names.map((name) => [name, null])), schemas)
}

async function change(context: CommandContext, patch: object, schemas: SettingSchemas): Promise<void> {
  const request = { method: 'PUT', ...jsonBody(patch) }
  const format = async (values: ClusterSettings) => formatSettings(values, await context.client.json(CHOSEN), schemas)
  const target = context.flags.force ? `${TARGET}?force=true` : TARGET
  await withRemedy(RETRY_IS_SAFE, () => show(context, target, format, request))
}

type SettingSchemas = Readonly<Record<string, SettingSchema>>

/** Uses the node's OpenAPI document, so that an older command works with a newer node. */
export async function fetchSchemas(client: ApiClient): Promise<SettingSchemas> {
  const { components } = await client.json<OpenApiDocument>('/v1/openapi.json')
  return components?.schemas?.ClusterSettings?.properties ?? {}
}

interface OpenApiDocument {
  readonly components?: { readonly schemas?: { readonly ClusterSettings?: { readonly properties: SettingSchemas } } }
}

function formatSettings(values: object, chosen: Partial<ClusterSettings>, schemas: SettingSchemas): string {
  const rows = Object.entries(values).map(([name, value]): Cell[] => {
    const setting = schemas[name] ?? {}
    const source = Object.hasOwn(chosen, name) ? 'chosen' : 'default'
    return [name, value === '' ? '""' : value, source, boundsOf(setting), setting.description ?? '']
  })
  return formatTable(['SETTING', 'VALUE', 'SOURCE', 'BOUNDS', 'MEANING'], rows)
}

function boundsOf({ type, minimum, maximum }: SettingSchema): string {
  if (type === 'boolean') return 'true, false'
  if (type === 'string') return 'text'
  return minimum === undefined || maximum === undefined ? '' : `${minimum} … ${maximum}`
}

export function patchOf(pairs: readonly string[], schemas: SettingSchemas): Record<string, SettingValue> {
  const patch: Record<string, SettingValue> = {}
  // The shell splits `x=5 MiB`, and the refusal of `x=5` would hide that.
  const stray = pairs.find((pair) => !/^\w+=/.test(pair))
  if (stray !== undefined) {
    const advice = stray === pairs[0] ? '' : '; if a value has spaces, put it in quotes'
    throw invalidConfig(`expected name=value, not "${stray}"${advice}`)
  }
  for (const pair of pairs) {
    const [, name = '', text = ''] = /^(\w+)=(.*)$/s.exec(pair)!
    checkName(name, schemas)
    if (Object.hasOwn(patch, name)) throw invalidConfig(`${name} is given twice`)
    patch[name] = parseValue(name, text, settingParser(name, schemas[name]!))
  }
  return patch
}

function checkName(name: string, schemas: SettingSchemas): void {
  if (!Object.hasOwn(schemas, name)) throw invalidConfig(`unknown setting ${name}${hint(name, schemas)}`)
}

function hint(name: string, schemas: SettingSchemas): string {
  const meant = nearest(name, Object.keys(schemas))
  return meant === undefined ? '; see cordillera settings show' : `; did you mean ${meant}?`
}
