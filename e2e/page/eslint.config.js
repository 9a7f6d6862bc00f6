import js from '@eslint/js'
import globals from 'globals'

/** What turns text into markup, styles or code. Keys, values and names are text, and stay so. */
const FORBIDDEN = [
  'innerHTML',
  'outerHTML',
  'insertAdjacentHTML',
  'createContextualFragment',
  'setHTMLUnsafe',
  'srcdoc',
]

export default [
  js.configs.recommended,
  {
    files: ['crates/http/page/js/**/*.js', 'course/stages/page/*.js', 'website/stages/src/*.js'],
    languageOptions: { globals: globals.browser },
    rules: {
      'no-restricted-properties': ['error', ...FORBIDDEN.map((property) => ({ property }))],
      'no-restricted-globals': ['error', 'event', 'name', 'length', 'top', 'parent'],
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-new-func': 'error',
      'no-script-url': 'error',
    },
  },
  { files: ['website/stages/**/*.js'], languageOptions: { globals: { ASSETS: 'readonly' } } },
  {
    files: ['website/stages/*.js', 'course/judge/starters/**/*.js'],
    languageOptions: { globals: globals.node },
  },
  { files: ['e2e/page/**/*.js'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
  {
    rules: {
      'no-unused-vars': ['error', { argsIgnorePattern: '^_' }],
      eqeqeq: 'error',
      'no-var': 'error',
      'prefer-const': 'error',
      'no-shadow-restricted-names': 'error',
    },
  },
  // The student will use the parameters.
  {
    files: ['course/judge/starters/javascript/database.js'],
    rules: { 'no-unused-vars': ['error', { args: 'none' }] },
  },
]
