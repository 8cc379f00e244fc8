import { CLUSTER_SETTINGS, type ClusterSettings } from '@cordillera/ranges'
import { type TBoolean, type TNull, type TNumber, type TString, type TUnion, Type } from 'typebox'
import { StrictObject } from './parameters.js'

export type { ClusterSettings }

/** Null returns a setting to its default. A setting that is left out stays as it is. */
export type SettingsPatch = { readonly [Name in keyof ClusterSettings]?: ClusterSettings[Name] | null }

type Properties = {
  -readonly [Name in keyof ClusterSettings]: ClusterSettings[Name] extends boolean
    ? TBoolean
    : ClusterSettings[Name] extends string
      ? TString
      : TNumber
}

function properties(withDefaults: boolean): Properties {
  const schemas = Object.entries(CLUSTER_SETTINGS).map(([name, { type, default: value, ...rest }]) => {
    const create = { boolean: Type.Boolean, integer: Type.Integer, number: Type.Number, string: Type.String }[type]
    return [name, create(withDefaults ? { ...rest, default: value } : rest)]
  })
  return Object.fromEntries(schemas)
}

/** Bounds each setting by itself. The node checks syntax, and rules that involve two settings. */
export const ClusterSettingsSchema = StrictObject(properties(true))

/** The settings that an administrator has chosen. It has no defaults, which would fill its gaps. */
export const ChosenSettingsSchema = Type.Partial(StrictObject(properties(false)), { additionalProperties: false })

const resettable = Object.fromEntries(
  Object.entries(properties(false)).map(([name, schema]) => [name, Type.Union([schema, Type.Null()])]),
) as { [Name in keyof Properties]: TUnion<[Properties[Name], TNull]> }

const expected = Type.Partial(StrictObject(properties(false)), {
  additionalProperties: false,
  description: 'Change nothing, and fail with `CONFLICT`, unless these settings have these values.',
})

/** The schema of a {@link SettingsPatch} and its condition. */
export const SettingsChangeSchema = Type.Partial(StrictObject({ ...resettable, expected }), {
  additionalProperties: false,
})
