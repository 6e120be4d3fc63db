"""Genetic programming: the evaluation uses the toolbox, which also holds the pool."""

import math
import operator
import random
from functools import partial
from multiprocessing import Pool

from deap import algorithms, base, creator, gp, tools


def divide(left, right):
    return left / right if right else 1


primitives = gp.PrimitiveSet("MAIN", 1)
for function in (operator.add, operator.sub, operator.mul, divide):
    primitives.addPrimitive(function, 2)
primitives.addPrimitive(math.cos, 1)
primitives.addEphemeralConstant("constant", partial(random.randint, -1, 1))
primitives.renameArguments(ARG0="x")

creator.create("FitnessMin", base.Fitness, weights=(-1.0,))
creator.create("Individual", gp.PrimitiveTree, fitness=creator.FitnessMin)


def measure_error(individual, points):
    formula = toolbox.compile(expr=individual)
    return (math.fsum((formula(x) - x**3 - x) ** 2 for x in points),)


toolbox = base.Toolbox()
toolbox.register("expression", gp.genHalfAndHalf, pset=primitives, min_=1, max_=2)
toolbox.register("individual", tools.initIterate, creator.Individual, toolbox.expression)
toolbox.register("population", tools.initRepeat, list, toolbox.individual)
toolbox.register("compile", gp.compile, pset=primitives)
toolbox.register("evaluate", measure_error, points=[x / 10 for x in range(-10, 10)])
toolbox.register("select", tools.selTournament, tournsize=3)
toolbox.register("mate", gp.cxOnePoint)
toolbox.register("mutate", gp.mutUniform, expr=toolbox.expression, pset=primitives)
toolbox.decorate("mate", gp.staticLimit(key=operator.attrgetter("height"), max_value=8))

if __name__ == "__main__":
    random.seed(318)
    pool = Pool()
    toolbox.register("map", pool.map)
    best = tools.HallOfFame(3)
    algorithms.eaSimple(toolbox.population(n=40), toolbox, 0.5, 0.2, 5, halloffame=best, verbose=False)
    pool.close()
    print([(str(individual), individual.fitness.values) for individual in best])
