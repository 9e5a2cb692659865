import js from "@eslint/js";

export default [
  { ignores: [".vitepress/.temp"] },
  js.configs.recommended,
  { rules: { "no-undef": "off" } }, // the compiler knows the globals
];
