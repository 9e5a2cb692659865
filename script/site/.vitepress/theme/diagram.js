// Draws a Mermaid diagram in the reader's browser.

// Mermaid's own bundle is copied to the site as it is. Bundling its modules again would double the time of the build.
import bundle from "mermaid/dist/mermaid.min.js?url";
import { useData } from "vitepress";
import { defineComponent, h, onMounted, ref, watch } from "vue";

/** @type {Promise<import("mermaid").Mermaid> | undefined} */
let loading;
let drawn = 0;

function load() {
  loading ??= new Promise((resolve, reject) => {
    const onload = () => resolve(Reflect.get(window, "mermaid"));
    document.head.append(Object.assign(document.createElement("script"), { src: bundle, onload, onerror: reject }));
  });
  return loading;
}

export const Diagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData();
    const svg = ref("");
    async function draw() {
      const mermaid = await load();
      await document.fonts.ready; // Mermaid measures the labels
      mermaid.initialize({
        startOnLoad: false,
        theme: isDark.value ? "dark" : "default",
        fontFamily: "Inter, sans-serif",
        sequence: { actorMargin: 20, diagramMarginX: 10 },
      });
      svg.value = (await mermaid.render(`diagram-${++drawn}`, decodeURIComponent(props.source))).svg;
    }
    onMounted(() => watch(isDark, draw, { immediate: true }));
    return () => {
      const width = /max-width: ([\d.]+px)/.exec(svg.value)?.[1];
      return h("div", { class: "diagram", tabindex: 0, style: { "--width": width }, innerHTML: svg.value });
    };
  },
});
