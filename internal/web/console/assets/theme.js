// The color theme. The choice is kept in the browser.
import { select } from './widgets.js';

const storageKey = 'moldau-theme';
const themes = [
  ['system', 'System theme'],
  ['light', 'Light theme'],
  ['dark', 'Dark theme'],
];

export function restoreTheme() {
  try {
    document.documentElement.dataset.theme = localStorage.getItem(storageKey) ?? 'system';
  } catch {
    document.documentElement.dataset.theme = 'system'; // the browser denies storage to this site
  }
}

function chooseTheme(theme) {
  document.documentElement.dataset.theme = theme;
  try {
    localStorage.setItem(storageKey, theme);
  } catch {
    // The choice lasts until the page is reloaded.
  }
}

export function themeSelect() {
  const element = select('theme', themes, { 'aria-label': 'Theme', onchange: () => chooseTheme(element.value) });
  element.value = document.documentElement.dataset.theme;
  return element;
}
