// A list of tabs, each of which names its panel in `aria-controls`.

/** Returns the function that shows a panel. @param {HTMLElement} list */
export function tabs(list) {
  const buttons = [...list.querySelectorAll('button')]
  const panelOf = (/** @type {Element} */ button) => button.getAttribute('aria-controls') ?? ''

  /** @param {string} panel its ID */
  function select(panel) {
    for (const button of buttons) {
      const isSelected = panelOf(button) === panel
      button.setAttribute('aria-selected', String(isSelected))
      button.tabIndex = isSelected ? 0 : -1
      document.getElementById(panelOf(button))?.toggleAttribute('hidden', !isSelected)
    }
  }

  for (const [place, button] of buttons.entries()) {
    button.onclick = button.onfocus = () => select(panelOf(button))
    button.onkeydown = ({ key }) => {
      const way = { ArrowLeft: -1, ArrowRight: 1 }[key]
      if (way) buttons.at((place + way) % buttons.length)?.focus()
    }
  }
  select(panelOf(buttons[0]))
  return select
}
