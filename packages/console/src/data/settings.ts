import { ApiRequestError, getJson, sendJson } from './http.js'

export const SETTINGS_PATH = '/v1/admin/settings'
export const CHOSEN_PATH = `${SETTINGS_PATH}/chosen`

export type SettingValue = number | boolean | string
export type Settings = Readonly<Record<string, SettingValue>>

export interface SettingSchema {
  readonly type: 'boolean' | 'integer' | 'number' | 'string'
  readonly description: string
  readonly default: SettingValue
  readonly minimum?: number
  readonly maximum?: number
}
export type SettingSchemas = Readonly<Record<string, SettingSchema>>

/** The form comes from the OpenAPI document, so a new setting needs no change in the console. */
export async function fetchSchemas(): Promise<SettingSchemas> {
  type Schema = { $ref?: string; properties: SettingSchemas }
  type Operation = { responses: Record<number, { content: Record<string, { schema: Schema }> }> }
  type OpenApi = { paths: Record<string, { get: Operation }>; components: { schemas: Record<string, Schema> } }
  const { paths, components } = await getJson<OpenApi>('/v1/openapi.json')
  const { schema } = paths[SETTINGS_PATH]!.get.responses[200]!.content['application/json']!
  return (components.schemas[schema.$ref?.split('/').pop() ?? ''] ?? schema).properties
}

/** Null resets a setting. */
type Patch = Readonly<Record<string, SettingValue | null>>

export interface SaveResult {
  /** `overtaken` means that nothing was written, because a setting is no longer as it was seen. */
  readonly state: 'saved' | 'already-saved' | 'overtaken'
  readonly settings: Settings
}

/** Changes settings only if they still have the values in `seen`. */
export async function saveSettings(
  patch: Patch,
  seen: Settings,
  { force, timeoutMs }: { force: boolean; timeoutMs: number | undefined },
): Promise<SaveResult> {
  const names = Object.keys(patch)
  const body = { ...patch, expected: Object.fromEntries(names.map((name) => [name, seen[name]])) }
  try {
    return { state: 'saved', settings: await sendJson('PUT', SETTINGS_PATH, body, { force }, timeoutMs) }
  } catch (error) {
    if (!(error instanceof ApiRequestError) || error.code !== 'CONFLICT') throw error
    const [settings, chosen] = await Promise.all([getJson<Settings>(SETTINGS_PATH), getJson<Settings>(CHOSEN_PATH)])
    // A plan that is not feasible has the same code.
    if (names.every((name) => settings[name] === seen[name])) throw error
    const isSaved = names.every((name) => (chosen[name] ?? null) === patch[name])
    return { state: isSaved ? 'already-saved' : 'overtaken', settings }
  }
}
