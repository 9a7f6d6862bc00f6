// Draws the code blocks that are marked `mermaid`. The library is large, so only pages with a diagram load it.
{
  const blocks = document.querySelectorAll('code.language-mermaid')
  const draw = async () => {
    mermaid.initialize({ startOnLoad: false, theme: 'default' })
    for (const [index, block] of blocks.entries()) {
      const diagram = document.createElement('div')
      diagram.className = 'diagram'
      diagram.innerHTML = (await mermaid.render(`diagram-${index}`, block.textContent)).svg
      block.parentElement.replaceWith(diagram)
    }
    // The diagrams have moved the heading that the address names.
    document.querySelector(':target')?.scrollIntoView()
  }
  if (blocks.length > 0) {
    const script = document.createElement('script')
    script.src = `${path_to_root}mermaid/mermaid.tiny.js`
    script.onload = draw
    document.head.append(script)
  }
}
