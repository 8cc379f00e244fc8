import { interpolateViridis } from 'd3-scale-chromatic'

/** The darkest part of viridis would vanish on a dark page. */
const DARKEST = 0.16

/** The top of the scale is a power of ten, so that colours stay put while the load wavers. */
export const scaleTop = (peak: number): number => 10 ** Math.max(2, Math.ceil(Math.log10(peak)))

/** The place of a load on the logarithmic scale, from 0 to 1. */
export const heatOf = (load: number, top: number): number => Math.min(1, Math.log1p(load) / Math.log1p(top))

/** Returns `#rrggbb`. */
export const heatColor = (heat: number): string => interpolateViridis(DARKEST + (1 - DARKEST) * heat)
