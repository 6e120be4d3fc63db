// Exports the job view as a single offline HTML file without scripts.

const POLICY = "default-src 'none'; img-src data:; style-src data:";

const dataAddress = (blob) =>
  new Promise((resolve) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result);
    reader.readAsDataURL(blob);
  });

const fetched = async (address) => (await fetch(address)).blob();

/** Saves the page content. Videos and other files are omitted, but their names are kept. */
export async function save(name) {
  const shown = document.getElementById('content');
  const copy = shown.cloneNode(true);
  const canvases = [...shown.querySelectorAll('canvas')];
  for (const [place, canvas] of copy.querySelectorAll('canvas').entries()) {
    const image = document.createElement('img');
    image.src = canvases[place].toDataURL();
    image.alt = canvas.getAttribute('aria-label');
    image.width = canvases[place].clientWidth;
    canvas.replaceWith(image);
  }
  for (const image of copy.querySelectorAll('img[src]:not([src^="data:"])')) {
    image.src = await dataAddress(await fetched(image.getAttribute('src')));
    image.removeAttribute('loading');
  }
  for (const each of copy.querySelectorAll('video, input, .actions, .steers')) each.remove();
  for (const button of copy.querySelectorAll('.sheet button')) button.disabled = true;
  for (const link of copy.querySelectorAll('a[download]')) link.replaceWith(`${link.download} (not included)`);
  for (const link of copy.querySelectorAll('a')) link.removeAttribute('href');
  for (const details of copy.querySelectorAll('details')) details.open = true;

  const whole = document.implementation.createHTMLDocument(name);
  const policy = whole.createElement('meta');
  policy.httpEquiv = 'Content-Security-Policy';
  policy.content = POLICY;
  const charset = whole.createElement('meta');
  charset.setAttribute('charset', 'utf-8');
  // A style element would violate this page's policy even in another document.
  const style = whole.createElement('link');
  style.rel = 'stylesheet';
  style.href = await dataAddress(await fetched('style.css'));
  whole.head.prepend(charset, policy, style);
  whole.body.append(copy);

  const link = document.createElement('a');
  link.href = URL.createObjectURL(
    new Blob([`<!doctype html>\n${whole.documentElement.outerHTML}`], { type: 'text/html' }),
  );
  link.download = `${name}.html`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60000);
}
