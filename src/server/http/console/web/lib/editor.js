// The editor of the query box, which highlights SQL and completes keywords, tables and columns.

import { h } from "./dom.js";

/** The number of letters from which completions are offered while typing. */
const LETTERS_MIN = 2;

/** The library's completions, with the columns of the tables that the text names, or of all if it names none. */
function hint(editor, options) {
  const found = CodeMirror.hint.sql(editor, options);
  const typed = editor.getRange(found.from, found.to).toLowerCase();
  if (typed.includes(".")) return found;
  const words = new Set(editor.getValue().toLowerCase().match(/[\p{L}\p{N}_$]+/gu));
  const all = Object.entries(options.tables);
  const named = all.filter(([table]) => words.has(table.split(".").at(-1).replaceAll('"', "").toLowerCase()));
  const columns = new Set((named.length > 0 ? named : all).flatMap(([, columns]) => columns));
  const fits = (it) => it.replace('"', "").toLowerCase().startsWith(typed);
  const offered = [...columns].filter(fits);
  return { ...found, list: named.length > 0 ? [...offered, ...found.list] : [...found.list, ...offered] };
}

/** Calls `onchange` with each new text, and `onrun` with whether Shift was held. */
export function createEditor({ onchange, onrun }, signal) {
  const element = h("div.text");
  let tables = {};
  const complete = () => editor.showHint({ hint, tables, completeSingle: false, customKeys });
  // Enter stays a line break, so that typing never inserts a word that was not chosen.
  const customKeys = {
    Up: (_, menu) => menu.moveFocus(-1),
    Down: (_, menu) => menu.moveFocus(1),
    Tab: (_, menu) => menu.pick(),
    Esc: (_, menu) => menu.close(),
  };
  const run = (explains) => () => (editor.closeHint(), onrun(explains));
  const editor = CodeMirror(element, {
    screenReaderLabel: "Statements",
    lineWrapping: true,
    inputStyle: "textarea",
    extraKeys: {
      "Ctrl-Enter": run(false),
      "Cmd-Enter": run(false),
      "Shift-Ctrl-Enter": run(true),
      "Shift-Cmd-Enter": run(true),
      "Ctrl-Space": complete,
      // The keyboard must be able to leave the editor.
      Tab: false,
      "Shift-Tab": false,
    },
  });
  const markEmpty = () => element.classList.toggle("blank", editor.getValue() === "");
  markEmpty();
  editor.on("change", () => (markEmpty(), onchange(editor.getValue())));
  const offer = () => {
    const { string, type } = editor.getTokenAt(editor.getCursor());
    const isName = new RegExp(`^(\\.\\w*|[a-z_]\\w{${LETTERS_MIN - 1},})$`, "i").test(string) && type !== "comment";
    if (isName && editor.getMode().name === "sql" && !editor.state.completionActive) complete();
  };
  editor.on("inputRead", offer);
  // It can measure its lines only once it is shown.
  const resizing = new ResizeObserver(() => editor.refresh());
  resizing.observe(element);
  signal.addEventListener("abort", () => (resizing.disconnect(), editor.closeHint()));
  return {
    element,
    show(text, isSql, example) {
      editor.setOption("mode", isSql ? "text/x-pgsql" : null);
      element.dataset.example = example;
      if (editor.getValue() !== text) editor.setValue(text);
    },
    /** Sets the columns of each table, by its name. */
    know(columns) {
      tables = columns;
      // The user may have begun a name meanwhile, and an open menu keeps the former tables.
      editor.closeHint();
      if (editor.hasFocus()) offer();
    },
  };
}
