import { type RefObject, useLayoutEffect, useState } from 'react'
import { createStore } from './store.js'

/** The state of the browser: its address, its theme, and whether anybody is looking. */

export interface Route {
  /** `#/ranges/7?node=2` has the page `ranges` and the id 7. */
  readonly page: string
  readonly id: number | undefined
  readonly params: URLSearchParams
}

export type Params = Readonly<Record<string, string | number | boolean | undefined>>

function readRoute(): Route {
  const [, page = '', id, query] = /^#\/([^/?]*)(?:\/([^?]*))?(?:\?(.*))?/.exec(location.hash) ?? []
  return { page, id: id ? Number(id) : undefined, params: new URLSearchParams(query) }
}

export const route = createStore(readRoute())
addEventListener('hashchange', () => route.set(readRoute()))

/** Appends the parameters that are not undefined, false or empty. */
export function withParams(path: string, params: Params = {}): string {
  const given = Object.entries(params).filter(([, value]) => value !== undefined && value !== false && value !== '')
  return given.length === 0 ? path : `${path}?${new URLSearchParams(given.map(([name, value]) => [name, `${value}`]))}`
}

/** Changes parameters of the current address, without a new entry in the history. */
export function setParams(changes: Params): void {
  const path = location.hash.split('?')[0] || '#/'
  history.replaceState(null, '', withParams(path, { ...Object.fromEntries(route.get().params), ...changes }))
  route.set(readRoute())
}

const prefersDark = matchMedia('(prefers-color-scheme: dark)')
export const prefersReducedMotion = matchMedia('(prefers-reduced-motion: reduce)')
export const isDark = createStore(false)

function applyTheme(): void {
  const theme = localStorage.getItem('theme') ?? (prefersDark.matches ? 'dark' : 'light')
  document.documentElement.style.colorScheme = theme
  isDark.set(theme === 'dark')
}
prefersDark.addEventListener('change', applyTheme)
applyTheme()

/** A user who returns to the system's theme follows the system again. */
export function toggleTheme(): void {
  if (isDark.get() !== prefersDark.matches) localStorage.removeItem('theme')
  else localStorage.setItem('theme', isDark.get() ? 'light' : 'dark')
  applyTheme()
}

/** Resolves CSS variables for a canvas, which does not understand `light-dark()`. */
export function colorsOf<Name extends string>(...names: Name[]): Record<Name, string> {
  const probe = document.body.appendChild(document.createElement('i'))
  const colors = names.map((name) => {
    probe.style.color = `var(--${name})`
    return [name, getComputedStyle(probe).color]
  })
  probe.remove()
  return Object.fromEntries(colors)
}

export const isPaused = createStore(false)
export const isHidden = createStore(document.hidden)
document.addEventListener('visibilitychange', () => isHidden.set(document.hidden))

/** The width of an element in CSS pixels. It is 0 until the first layout. */
export function useWidth(ref: RefObject<HTMLElement | null>): number {
  const [width, setWidth] = useState(0)
  useLayoutEffect(() => {
    const element = ref.current!
    const observer = new ResizeObserver(() => setWidth(element.clientWidth))
    observer.observe(element)
    setWidth(element.clientWidth)
    return () => observer.disconnect()
  }, [ref])
  return width
}

/** Clears a canvas, and returns a sharp context whose units are CSS pixels. */
export function clearCanvas(canvas: HTMLCanvasElement, width: number, height: number): CanvasRenderingContext2D {
  canvas.width = Math.round(width * devicePixelRatio)
  canvas.height = Math.round(height * devicePixelRatio)
  const context = canvas.getContext('2d')!
  context.scale(devicePixelRatio, devicePixelRatio)
  return context
}
