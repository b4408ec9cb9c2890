// Pages take all that they share from here.
export * from './dom.js';
export * from './api.js';
export * from './words.js';
export * from './parts.js';
export * from './charts.js';
export * from './learned.js';
