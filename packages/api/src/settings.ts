import { CLUSTER_SETTINGS, type ClusterSettings } from '@cordillera/ranges'
import { type TBoolean, type TNumber, type TString, Type } from 'typebox'
import { StrictObject } from './parameters.js'

export type { ClusterSettings }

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

/** Has no defaults, because a setting that is left out keeps its value. */
export const SettingsPatchSchema = Type.Partial(StrictObject(properties(false)), { additionalProperties: false })
