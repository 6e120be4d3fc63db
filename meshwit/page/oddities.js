// Detects images that are black, empty or unlike their neighbours, by comparing 8 x 8 thumbnails.

const SIDE = 8;
const FLAT = 3;
const BLACK = 8;
const UNLIKE = 24;
const TIMES = 4;

/** Pixel brightness by image hash. */
const looks = new Map();

const canvas = new OffscreenCanvas(SIDE, SIDE).getContext('2d', { willReadFrequently: true });

/** Records the thumbnail of a loaded image. */
export function note(hash, image) {
  if (looks.has(hash)) return;
  canvas.clearRect(0, 0, SIDE, SIDE);
  canvas.drawImage(image, 0, 0, SIDE, SIDE);
  const { data } = canvas.getImageData(0, 0, SIDE, SIDE);
  looks.set(
    hash,
    Array.from(
      { length: SIDE * SIDE },
      (_, place) => 0.3 * data[4 * place] + 0.6 * data[4 * place + 1] + 0.1 * data[4 * place + 2],
    ),
  );
}

const distance = (one, other) =>
  one.reduce((sum, value, place) => sum + Math.abs(value - other[place]), 0) / one.length;

/** Classifies the image at an index as `black`, `empty` or `unlike its neighbours`; '' if it looks normal. */
export function oddity(place, files) {
  const look = (at) => looks.get(files.get(at)?.hash);
  const own = look(place);
  if (!own) return '';
  if (Math.max(...own) - Math.min(...own) < FLAT) return Math.max(...own) < BLACK ? 'black' : 'empty';
  const [before, after] = [look(place - 1), look(place + 1)];
  if (!before || !after) return '';
  const nearest = Math.min(distance(own, before), distance(own, after));
  return nearest > UNLIKE && nearest > TIMES * distance(before, after) ? 'unlike its neighbours' : '';
}
