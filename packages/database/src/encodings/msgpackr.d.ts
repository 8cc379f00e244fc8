/** This entry point neither loads a native addon nor generates code. It comes without types. */
declare module 'msgpackr/index-no-eval' {
  export * from 'msgpackr'
}
